package delivery

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

func TestKafkaBindingDecodesLikeTheDefaultForm(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"plain", "Café 0", "100%", "%41", `a "b"`} {
		m := someMessages(rand.New(rand.NewPCG(1, 1)), text, 4, 1)[0]
		m.Stream, m.PartitionKey, m.Type, m.ContentType = eventstore.NewStreamID("account", text), text, text, "text/plain; x="+text
		m.Metadata = eventstore.Metadata{Tenant: text, Headers: map[string]string{text: text, "empty": "", "tracestate": text}}
		e, none := newEncoder(uuid.New(), text), eventstore.Position{}
		sent := []*message.Message{e.encode(m, none), e.encodeRedriven(m, none), e.encodeSkip(m, none), e.encodeHead(text, 0, m.Position, none)}
		b := &recordingBroker{}
		if err := outbox.KafkaBinding(outbox.KafkaBinding(b)).Publish(text, sent...); err != nil { // wrapping twice must not decode twice
			t.Fatal(err)
		}
		got := b.all()
		for i, msg := range sent {
			if want, err := outbox.Decode(msg); err != nil || !reflect.DeepEqual(got[i].Received, want) {
				t.Errorf("%v\n got %+v\nwant %+v", err, got[i].Received, want)
			}
		}
		if h := got[0].headers; h[outbox.HeaderSubject] != "account-"+text || h[outbox.HeaderContentType] != m.ContentType || h[outbox.HeaderDataContentType]+h[outbox.HeaderTopic] != "" {
			t.Errorf("headers: %q", h)
		}
	}
}
