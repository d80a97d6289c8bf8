//go:build unix

package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/rabbitmq"
)

func TestContract(t *testing.T) {
	t.Run("system", func(t *testing.T) { t.Parallel(); runContract(t, system) })
	t.Run("version 4", func(t *testing.T) { t.Parallel(); runContract(t, version4) })
}

// runContract runs all its tests on one server, because a start takes seconds.
func runContract(t *testing.T, installed installation) {
	cert, key, clientTLS := adaptertest.TLSFiles(t)
	address := brokertest.FreeAddress(t)
	s := installed.serve(t, defineUsers(t)+fmt.Sprintf("max_message_size = 100000\nlisteners.ssl.1 = %s\nssl_options.certfile = %s\nssl_options.keyfile = %s\n", address, cert, key))
	livetest.Eventually(t, "the TLS listener opens", func() bool { // it opens after the plain listener
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	adaptertest.Run(t, adaptertest.With(rabbitmq.New, rabbitmq.Config{TLS: clientTLS}), "amqp://guest:guest@"+address)
	adaptertest.Faults(t, adaptertest.Server{
		Open: defaults, URL: s.Address(), Foreign: s.publishForeign,
		Consumer: func(*testing.T, string, string) string { return s.as("consumer") },
	})
	t.Run("delivery limits", s.deliveryLimits)
	t.Run("queue settings", s.queueSettings)
	t.Run("rights", s.rights)

	t.Run("the queue of Watermill's own subscriber is adopted", func(t *testing.T) {
		cfg := amqp.NewDurablePubSubConfig(s.Address(), func(topic string) string { return topic + ".stock" })
		cfg.Queue.Arguments = amqp091.Table{"x-queue-type": "quorum", "x-expires": time.Hour.Milliseconds()}
		old, err := amqp.NewSubscriber(cfg, watermill.NopLogger{})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(old.SubscribeInitialize("upgrade"), old.Close()); err != nil {
			t.Fatal(err)
		}
		p := adaptertest.With(rabbitmq.New, rabbitmq.Config{NoHistory: true}).Broker(t, s.Address())
		msg := adaptertest.Send(t, p, "upgrade")
		adaptertest.Expect(t, adaptertest.Subscribe(t, defaults.Broker(t, s.Address()).Durable("stock"), "upgrade"), msg).Ack()
	})
}

func TestPublishEndsDuringAnAlarm(t *testing.T) {
	b := defaults.Broker(t, serve(t, "vm_memory_high_watermark.absolute = 1\n").Address())
	livetest.Eventually(t, "a blocked publish times out", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		msg := brokertest.Message(16 << 20) // more than the socket's buffers
		msg.SetContext(ctx)
		err := b.Publish("orders", msg)
		return errors.Is(err, context.DeadlineExceeded) && b.Classify(err) == eventstore.Environment
	})
}

func TestContractWithWatermill(t *testing.T) {
	for name, installed := range map[string]installation{"system": system, "version 4": version4} {
		t.Run(name, func(t *testing.T) {
			s := installed.serve(t, "")
			adaptertest.Watermill(t, adaptertest.Server{Open: defaults, URL: s.Address()}, func() error {
				s.restartCleanly(t) // a kill can leave a new queue without a leader
				return nil
			})
		})
	}
}
