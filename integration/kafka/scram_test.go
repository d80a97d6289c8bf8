package kafka

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/xdg-go/scram"

	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/kafka"
)

// region scram

// scramLogin gets the methods Step and Done from its conversation.
type scramLogin struct{ *scram.ClientConversation }

func (l *scramLogin) Begin(user, password, actAs string) error {
	client, err := scram.SHA512.NewClient(user, password, actAs)
	if err == nil {
		l.ClientConversation = client.NewConversation()
	}
	return err
}

func openWithSCRAM(url string) (outbox.Broker, error) {
	return kafka.New(url, kafka.Config{Configure: func(c *sarama.Config) {
		c.Net.SASL.Mechanism = sarama.SASLTypeSCRAMSHA512
		c.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramLogin{} }
	}})
}

// endregion

func TestSCRAM(t *testing.T) {
	t.Parallel()
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", "app", "secret"))
	livetest.Check(t, err)
	t.Cleanup(c.Close)
	adaptertest.RoundTrip(t, adaptertest.Open(openWithSCRAM).Broker(t, "kafka://app:secret@"+c.ListenAddrs()[0]), "orders")
}
