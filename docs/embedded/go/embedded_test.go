// A broker of its own for each test: `go test`.
package embedded

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// startBroker returns the address of a broker that runs until the test ends.
func startBroker(t *testing.T) string {
	broker := exec.Command("highwater", "dev", "--port", "0", "--print-address", "--memory")
	broker.Stderr = os.Stderr
	output, err := broker.StdoutPipe()
	check(t, err)
	check(t, broker.Start())
	t.Cleanup(func() {
		check(t, broker.Process.Signal(syscall.SIGTERM))
		check(t, broker.Wait())
	})
	address, err := bufio.NewReader(output).ReadString('\n')
	check(t, err)
	return strings.TrimSpace(address)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestARecordComesBack(t *testing.T) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(startBroker(t)),
		kgo.AllowAutoTopicCreation(),
		kgo.DefaultProduceTopic("greetings"),
	)
	check(t, err)
	defer client.Close()
	check(t, client.ProduceSync(t.Context(), kgo.StringRecord("hello")).FirstErr())

	client.AddConsumeTopics("greetings")
	fetches := client.PollFetches(t.Context())
	check(t, fetches.Err())
	if value := string(fetches.Records()[0].Value); value != "hello" {
		t.Fatalf("%q came back", value)
	}
}
