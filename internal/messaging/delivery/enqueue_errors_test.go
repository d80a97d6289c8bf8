package delivery

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

// noTx is a nil transaction. Enqueue rejects invalid input before using it.
type noTx struct{ pgx.Tx }

// Validation errors name the message, the field, its value and the remedy.
func TestEnqueueValidationErrorTexts(t *testing.T) {
	t.Parallel()
	good := outbox.Message{Topic: "mail", Key: "k", Type: "mail.send"}
	long, untyped, large := good, good, good
	long.Topic, untyped.Type, large.Data = "a\tb", "", make([]byte, 64<<20+1)
	for _, c := range []struct {
		tx       pgx.Tx
		schema   outbox.Schema
		messages []outbox.Message
		want     string
	}{
		{noTx{}, "", []outbox.Message{good, untyped}, `outbox: enqueue: messages[1].Type "" is empty: give the wire name of the message`},
		{noTx{}, "", []outbox.Message{long}, `outbox: enqueue: messages[0].Topic "a\tb" contains a control character: remove it`},
		{noTx{}, "", []outbox.Message{large}, `outbox: enqueue: messages[0].Data "67108865 bytes" is larger than 64 MiB: store the bytes elsewhere and put their address into the message`},
		{noTx{}, "", make([]outbox.Message, 10_001), `outbox: enqueue: messages "10001" are more than 10000: call Enqueue several times`},
		{nil, "", []outbox.Message{good}, `outbox: enqueue: tx "nil" is no transaction: pass the transaction that the messages belong to`},
		{noTx{}, "a\x00b", []outbox.Message{good}, `outbox: enqueue: Schema "a\x00b" contains a zero byte: name the schema of the store`},
	} {
		err := c.schema.Enqueue(t.Context(), c.tx, c.messages...)
		if err == nil || err.Error() != c.want || !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("got %v\nwant %s", err, c.want)
		}
	}
	bad := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "\xff"})
	if err := outbox.Enqueue(bad, noTx{}, good); err == nil || !strings.HasPrefix(err.Error(), `outbox: enqueue: context.Metadata.Tenant "\xff" is not`) {
		t.Errorf("got %v, want an error about the tenant of the context", err)
	}
}
