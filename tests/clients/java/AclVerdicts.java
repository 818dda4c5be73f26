import java.io.*;
import java.net.InetAddress;
import java.util.*;
import java.util.stream.StreamSupport;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.metadata.authorizer.*;
import org.apache.kafka.server.authorizer.*;

/** Puts the questions of the example acl_cases to Kafka's authorizer, and compares the answers. */
public class AclVerdicts {
    record Context(
        KafkaPrincipal principal, InetAddress clientAddress, String listenerName,
        SecurityProtocol securityProtocol, int requestType, int requestVersion, String clientId,
        int correlationId) implements AuthorizableRequestContext {}

    static final StandardAuthorizer KAFKA = new StandardAuthorizer();
    static final Map<StandardAcl, Uuid> IDS = new HashMap<>();

    static Object answer(String kind, StandardAcl acl) throws IOException {
        if (kind.equals("toggle")) {
            if (IDS.containsKey(acl)) {
                KAFKA.removeAcl(IDS.remove(acl));
            } else {
                KAFKA.addAcl(IDS.computeIfAbsent(acl, it -> Uuid.randomUuid()), acl);
            }
            return KAFKA.aclCount();
        }
        if (kind.equals("filter")) {
            var names = new ResourcePatternFilter(acl.resourceType(), acl.resourceName(), PatternType.MATCH);
            var found = KAFKA.acls(new AclBindingFilter(names, AccessControlEntryFilter.ANY));
            return StreamSupport.stream(found.spliterator(), false).count();
        }
        var context = new Context(
            acl.kafkaPrincipal(), InetAddress.getByName(acl.host()), "", SecurityProtocol.SSL, 0, 0, "", 0);
        var resource = new ResourcePattern(acl.resourceType(), acl.resourceName(), PatternType.LITERAL);
        var action = new Action(acl.operation(), resource, 1, false, false);
        return AuthorizationResult.ALLOWED == (kind.equals("verdict")
            ? KAFKA.authorize(context, List.of(action)).get(0)
            : KAFKA.authorizeByResourceType(context, AclOperation.WRITE, ResourceType.TOPIC));
    }

    public static void main(String[] arguments) throws IOException {
        KAFKA.configure(Map.of("super.users", "User:root"));
        KAFKA.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        KAFKA.completeInitialLoad();
        var input = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        var counts = new TreeMap<String, Integer>();
        int differences = 0;
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            Object theirs = answer(words[0], new StandardAcl(
                ResourceType.fromCode(Byte.parseByte(words[1])), words[5],
                PatternType.fromCode(Byte.parseByte(words[2])), words[6], words[7],
                AclOperation.fromCode(Byte.parseByte(words[3])),
                AclPermissionType.fromCode(Byte.parseByte(words[4]))));
            counts.merge(words[0] + (theirs instanceof Boolean ? " " + theirs : ""), 1, Integer::sum);
            if (!theirs.toString().equals(words[8]) && differences++ < 20) {
                System.out.println(line + ", but Kafka answers " + theirs);
            }
        }
        System.out.println(differences + " differences in " + counts);
        System.exit(differences == 0 && !counts.isEmpty() ? 0 : 1);
    }
}
