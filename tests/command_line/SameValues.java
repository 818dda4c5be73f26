import com.google.protobuf.DescriptorProtos.FileDescriptorSet;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.io.DecoderFactory;

/** For each schema file, compares the pairs of records in the file "pairs" beside it, and prints their count. */
public class SameValues {
    interface Parser {
        Object parse(byte[] record) throws Exception;
    }

    static Parser parserOf(Path file) throws Exception {
        if (file.toString().endsWith(".avsc")) {
            var reader = new GenericDatumReader<Object>(new Schema.Parser().parse(file.toFile()));
            return record -> reader.read(null, DecoderFactory.get().binaryDecoder(record, null));
        }

        var files = new ArrayList<FileDescriptor>();
        for (var proto : FileDescriptorSet.parseFrom(Files.readAllBytes(file)).getFileList()) {
            files.add(FileDescriptor.buildFrom(proto, files.toArray(FileDescriptor[]::new)));
        }
        var message = files.get(files.size() - 1).findMessageTypeByName("M");
        return record -> DynamicMessage.parseFrom(message, record);
    }

    public static void main(String[] schemas) throws Exception {
        int count = 0;
        for (String schema : schemas) {
            Parser parser = parserOf(Path.of(schema));
            for (String line : Files.readAllLines(Path.of(schema).resolveSibling("pairs"))) {
                String[] pair = line.split(",", -1);
                Object original = parser.parse(HexFormat.of().parseHex(pair[0]));
                Object copy = parser.parse(HexFormat.of().parseHex(pair[1]));
                if (!original.equals(copy)) {
                    throw new AssertionError(schema + ": " + original + " became " + copy);
                }
                count++;
            }
        }
        System.out.println(count);
    }
}
