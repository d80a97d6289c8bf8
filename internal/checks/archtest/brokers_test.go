package archtest

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// brokerClients maps each broker adapter to its client library. No other package may depend on that library.
var brokerClients = map[string]string{
	"outbox/jetstream":   "github.com/nats-io/nats.go",
	"outbox/kafka":       "github.com/IBM/sarama",
	"outbox/rabbitmq":    "github.com/rabbitmq/amqp091-go",
	"outbox/redisstream": "github.com/redis/go-redis/v9",
	"outbox/sqlqueue":    "github.com/ThreeDotsLabs/watermill-sql/v4",
}

// Only a broker adapter links its client library, and no adapter links a server.
func TestBrokerDependencies(t *testing.T) {
	t.Parallel()
	servers := []string{"github.com/nats-io/nats-server", "github.com/twmb/franz-go/pkg/kfake", module + "internal/testkit/pgserver"}
	for _, p := range packages(t) {
		links := func(prefix string) bool {
			return slices.ContainsFunc(p.Deps, func(dep string) bool { return within(dep, prefix) })
		}
		for owner, client := range brokerClients {
			if got, want := links(client), p.name() == owner; got != want {
				t.Errorf("%s links %s: %t, want %t", p.ImportPath, client, got, want)
			}
			tests := slices.Concat(p.TestImports, p.XTestImports)
			if slices.Contains(tests, module+owner) || p.name() == owner && len(tests) > 0 {
				t.Errorf("the tests of %s compile %s: move them to the integration module", p.ImportPath, client)
			}
		}
		if brokerClients[p.name()] != "" && slices.ContainsFunc(servers, links) {
			t.Errorf("%s links one of %q", p.ImportPath, servers)
		}
	}
	sums, err := os.ReadFile(filepath.Join(root(t), "go.sum"))
	if err != nil {
		t.Fatal(err)
	}
	for _, server := range servers {
		if bytes.Contains(sums, []byte(server)) {
			t.Errorf("the root module depends on %s", server)
		}
	}
}
