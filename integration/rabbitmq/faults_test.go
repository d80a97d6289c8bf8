//go:build unix

package rabbitmq

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/rabbitmq"
)

// defineUsers returns the server setting that creates the tests' users. Their permissions assume topic names without
// dots.
func defineUsers(t *testing.T) string {
	const own = `^(fault|rights)[a-z]*\.`
	definitions := map[string][]map[string]string{"vhosts": {{"name": "/"}}}
	for name, rights := range map[string][3]string{ // configure, write, read
		"guest":    {".*", ".*", ".*"},
		"consumer": {own + `|^replay\.`, own, `^(fault|rights)|^history\.`},
		"ownqueue": {own, own, `^rights`},
		"unbound":  {own, "^$", `^rights`},
		"reader":   {"^$", "^$", own},
	} {
		definitions["users"] = append(definitions["users"], map[string]string{"name": name, "password": "guest", "tags": ""})
		definitions["permissions"] = append(definitions["permissions"],
			map[string]string{"user": name, "vhost": "/", "configure": rights[0], "write": rights[1], "read": rights[2]})
	}
	text, err := json.Marshal(definitions)
	livetest.Check(t, err)
	path := filepath.Join(t.TempDir(), "definitions.json")
	livetest.Check(t, os.WriteFile(path, text, 0o600))
	return "load_definitions = " + path + "\n"
}

func (n node) as(user string) string { return strings.Replace(n.Address(), "guest:", user+":", 1) }

func (n node) channel(t *testing.T) *amqp091.Channel {
	conn, err := amqp091.Dial(n.Address())
	livetest.Check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	channel, err := conn.Channel()
	livetest.Check(t, err)
	return channel
}

// provision creates the queue of the durable "stock", as an administrator or an earlier release does.
func (n node) provision(t *testing.T, topic string, autoDelete bool, args amqp091.Table) {
	channel := n.channel(t)
	livetest.Check(t, channel.ExchangeDeclare(topic, "fanout", true, false, false, false, nil))
	_, err := channel.QueueDeclare(topic+".stock", true, autoDelete, false, false, args)
	livetest.Check(t, err)
	livetest.Check(t, channel.QueueBind(topic+".stock", "", topic, false, nil))
}

func (n node) publishForeign(t *testing.T, topic string) int {
	foreign := []amqp091.Publishing{
		{Body: []byte("hello")},
		{},
		{Body: []byte("types"), Headers: amqp091.Table{"_watermill_message_uuid": 1, "nested": amqp091.Table{"list": []any{nil, 1.5}}}},
		{Body: []byte{0, 0xff}, Headers: amqp091.Table{"_watermill_message_uuid": "\x00\xff", "binary": "\x00\xff"}},
		{Body: []byte("unsigned"), Headers: amqp091.Table{"short": uint16(1), "long": uint32(1)}},
		{Body: []byte("marker"), Headers: amqp091.Table{"daybook_replay_end": ""}},
	}
	channel := n.channel(t)
	livetest.Check(t, channel.Confirm(false))
	for _, msg := range foreign {
		confirm, err := channel.PublishWithDeferredConfirm(topic, "", false, false, msg)
		if err != nil || !confirm.Wait() {
			t.Fatalf("%+v was not confirmed: %v", msg, err)
		}
	}
	return len(foreign)
}

func (n node) deliveryLimits(t *testing.T) {
	for name, args := range map[string]amqp091.Table{
		"default": {"x-queue-type": "quorum"},
		"three":   {"x-queue-type": "quorum", "x-delivery-limit": 3},
	} {
		t.Run(name, func(t *testing.T) {
			b := defaults.Broker(t, n.Address())
			n.provision(t, "limit"+name, false, args)
			adaptertest.Outage(t, b, "limit"+name, "stock", 0)
			adaptertest.ExpectFinding(t, b, "limit"+name, "")
		})
	}
	t.Run("an inbox", func(t *testing.T) {
		n.provision(t, "limitinbox", false, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 1})
		adaptertest.InboxOutage(t, defaults.Broker(t, n.Address()), "limitinbox")
	})
	t.Run("a created queue keeps the order", func(t *testing.T) {
		b := adaptertest.With(rabbitmq.New, rabbitmq.Config{NoHistory: true}).Broker(t, n.Address())
		var first *message.Message
		channel := n.channel(t)
		for i := range adaptertest.Redeliveries {
			s := b.Durable("stock")
			messages := adaptertest.Subscribe(t, s, "limitorder")
			if sent := adaptertest.Send(t, b, "limitorder"); first == nil {
				first = sent
			}
			adaptertest.Expect(t, messages, first)
			livetest.Check(t, s.Close())
			livetest.Eventually(t, "the message is back", func() bool {
				q, err := channel.QueueDeclarePassive("limitorder.stock", true, false, false, false, nil)
				return err == nil && q.Messages == i+1
			})
		}
	})
}

func (n node) queueSettings(t *testing.T) {
	b := defaults.Broker(t, n.Address())
	for i, c := range []struct {
		args                amqp091.Table
		autoDelete, refused bool
		finding             string
	}{
		{args: nil},
		{args: amqp091.Table{"x-queue-type": "quorum", "x-max-length": 10, "x-overflow": "reject-publish"}},
		{args: amqp091.Table{"x-queue-type": "quorum", "x-single-active-consumer": true, "x-message-ttl": 7 * 86_400_000}},
		{args: amqp091.Table{"x-queue-type": "quorum", "x-max-length": 10}, refused: true, finding: "x-max-length 10"},
		{args: amqp091.Table{"x-max-length": 10, "x-dead-letter-exchange": "1", "x-max-priority": 3}, refused: true, finding: "x-max-length 10"},
		{args: amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}, refused: true, finding: "x-delivery-limit 0"},
		{args: amqp091.Table{"x-queue-type": "quorum", "x-max-length": 50_000}, finding: "x-max-length 50000"},
		{args: amqp091.Table{"x-queue-type": "classic", "x-max-length-bytes": 1 << 20}, finding: "x-max-length-bytes"},
		{args: amqp091.Table{"x-queue-type": "quorum", "x-message-ttl": 600_000}, finding: "x-message-ttl 600000"},
		{args: amqp091.Table{"x-queue-type": "quorum", "x-expires": 3_600_000}, finding: "x-expires"},
		{autoDelete: true, finding: "auto_delete"},
	} {
		t.Run(fmt.Sprint(c.args, c.autoDelete), func(t *testing.T) {
			topic := fmt.Sprint("settings", i)
			n.provision(t, topic, c.autoDelete, c.args)
			adaptertest.ExpectSetting(t, b, topic, c.finding, c.refused)
		})
	}
}

func (n node) rights(t *testing.T) {
	admin := defaults.Broker(t, n.Address())
	t.Run("the history ends without a marker", func(t *testing.T) {
		b := defaults.Broker(t, n.as("consumer"))
		for topic, earlier := range map[string]int{"rightsempty": 0, "rightsfull": 250} {
			adaptertest.Subscribe(t, admin, topic) // creates the topic
			var sent []*message.Message
			for range earlier {
				sent = append(sent, adaptertest.Send(t, admin, topic))
			}
			messages := adaptertest.Subscribe(t, b.Durable("stock"), topic)
			for _, msg := range append(sent, adaptertest.Send(t, admin, topic), adaptertest.Send(t, admin, topic)) {
				adaptertest.Expect(t, messages, msg).Ack()
			}
			adaptertest.Expect(t, messages, adaptertest.Send(t, admin, topic)).Ack()
			adaptertest.ExpectFinding(t, b, topic, "")
		}
	})
	for user, finding := range map[string]string{"ownqueue": "before it first subscribed", "reader": "broker-settings-unknown", "consumer": "after 5 redeliveries"} {
		t.Run(user, func(t *testing.T) {
			topic, b := "rights"+user, defaults.Broker(t, n.as(user))
			if user != "ownqueue" {
				n.provision(t, topic, false, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 5})
			}
			adaptertest.Send(t, admin, topic)
			adaptertest.ExpectAll(t, adaptertest.Subscribe(t, b.Durable("stock"), topic), adaptertest.Send(t, admin, topic))
			adaptertest.ExpectFinding(t, b, topic, finding)
		})
	}
	for user, topic := range map[string]string{"unbound": "rightsunbound", "reader": "rightsmissing"} {
		t.Run(user+" is refused every time", func(t *testing.T) {
			adaptertest.Send(t, admin, topic)
			for range 2 {
				if _, err := defaults.Broker(t, n.as(user)).Durable("stock").Subscribe(t.Context(), topic); err == nil {
					t.Error("subscribed to a queue that receives nothing")
				}
			}
			adaptertest.ExpectWaiting(t, defaults.Broker(t, n.as(user)), topic, "ACCESS_REFUSED")
		})
	}
}
