package delivery

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// atBroker is the probe point inside Publish, before the broker has the message.
const atBroker = "broker"

// wireMessage is a published message, as the child process prints it.
type wireMessage struct {
	Topic, UUID string
	Payload     []byte
	Metadata    message.Metadata
}

// wireBroker prints each message with a single write, so that a killed process leaves whole lines.
type wireBroker struct {
	reached func(point string)
	rejects string // the payload to reject
}

func (b wireBroker) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		if m.Metadata[outbox.HeaderKind] != string(outbox.KindHead) { // counting heads would be nondeterministic, because they use other queues
			b.reached(atBroker)
		}
		if b.rejects != "" && string(m.Payload) == b.rejects {
			return errTooLarge
		}
		line, err := json.Marshal(wireMessage{topic, m.UUID, m.Payload, m.Metadata})
		if err != nil {
			return err
		}
		if _, err := os.Stdout.Write(append(line, '\n')); err != nil {
			return err
		}
	}
	return nil
}

func (wireBroker) Close() error { return nil }

// relayChild runs a relay in the child process of a crash test. It publishes to standard output and rejects the payload
// c.Extra.
func relayChild(ctx context.Context, c livetest.Worker) error {
	run := Config{Logger: slog.New(slog.NewTextHandler(os.Stdout, nil)), Classify: permanent}
	run.Lease, run.BatchSize = c.Lease, c.BatchSize
	reached := livetest.SignalAt(c.At)
	run.probe = reached
	r, err := NewRelay(c.Pool, c.Store.Outbox(), wireBroker{reached, c.Extra}, run)
	if err != nil {
		return err
	}
	fmt.Println("running")
	return r.Run(ctx)
}

// spawnRelay starts a child whose messages go to b.
func (w *relayFixture) spawnRelay(t *testing.T, b *recordingBroker, at, opts string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{
		DB: w.pool, At: at, Options: opts,
		OnLine: func(line string) bool {
			if !strings.HasPrefix(line, "{") {
				return false
			}
			var m wireMessage
			err := json.Unmarshal([]byte(line), &m)
			if err == nil {
				msg := message.NewMessage(m.UUID, m.Payload)
				msg.Metadata = m.Metadata
				err = b.Publish(m.Topic, msg)
			}
			if err != nil {
				t.Errorf("parse a message of the child: %v: %s", err, line)
			}
			return true
		},
	})
}
