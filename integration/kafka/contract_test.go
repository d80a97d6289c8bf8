package kafka

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/kafka"
)

func TestContract(t *testing.T) {
	serverTLS, clientTLS := adaptertest.TLS()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.TLS(serverTLS), kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "p@ss/1"),
		kfake.DefaultNumPartitions(2), kfake.BrokerConfigs(map[string]string{"message.max.bytes": "100000"}))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	open := adaptertest.With(kafka.New, kafka.Config{TLS: clientTLS})
	adaptertest.Run(t, open, "kafka://app:p%40ss%2F1@"+cluster.ListenAddrs()[0])

	b := open.Broker(t, "kafkas://app:p%40ss%2F1@"+brokertest.FreeAddress(t)+","+cluster.ListenAddrs()[1])
	defer b.Close()
	adaptertest.RoundTrip(t, b, "first-server-is-down")
}

func TestContractWithWatermill(t *testing.T) {
	s := brokertest.Serve(t, ready)
	proxied := func(t *testing.T, p *adaptertest.Proxy) outbox.Broker {
		return adaptertest.With(kafka.New, kafka.Config{Configure: func(settings *sarama.Config) {
			settings.Net.Proxy.Enable = true
			settings.Net.Proxy.Dialer = p
		}}).Broker(t, s.Address())
	}
	adaptertest.Watermill(t, adaptertest.Server{Open: withShortPolls, URL: s.Address(), Proxied: proxied}, s.Restart)
}
