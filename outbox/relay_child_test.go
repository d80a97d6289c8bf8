package outbox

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
)

// atBroker is the place within Publish, before the broker has the message.
const atBroker = "broker"

// wireMessage is a line of the child: a message that the broker has.
type wireMessage struct {
	Topic, UUID string
	Payload     []byte
	Metadata    message.Metadata
}

// wireBroker writes each message in one piece, so that a process that is killed leaves whole lines.
type wireBroker struct {
	reached func(place string)
	refuses string // a payload
}

func (b wireBroker) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		if m.Metadata[HeaderKind] != string(KindHead) { // heads go in lanes of their own, and would be counted by chance
			b.reached(atBroker)
		}
		if b.refuses != "" && string(m.Payload) == b.refuses {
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

// relayChild runs a relay in the process of a crash test. Its broker is standard output, and refuses the payload c.Extra.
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
func (w *relayWorld) spawnRelay(t *testing.T, b *tape, at, opts string) *livetest.Process {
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
				t.Errorf("a message of the child: %v: %s", err, line)
			}
			return true
		},
	})
}
