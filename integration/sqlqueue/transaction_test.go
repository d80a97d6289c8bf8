package sqlqueue

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestHandlersWriteInTheTransactionOfTheirMessage(t *testing.T) {
	t.Parallel()
	c := start(t)
	b := c.broker()
	for topic, s := range map[string]message.Subscriber{"plain": b, "durable": b.Durable("stock")} {
		livetest.Exec(t, c.pool, "CREATE TABLE "+topic+" (attempt text)")
		messages := adaptertest.Subscribe(t, s, topic)
		first, second := adaptertest.Send(t, b, topic), adaptertest.Send(t, b, topic)
		write := func(sent *message.Message, attempt string) *message.Message {
			msg := adaptertest.Expect(t, messages, sent)
			tx, ok := sql.TxFromContext(msg.Context())
			if !ok {
				t.Fatalf("%s: the message has no transaction", topic)
			}
			_, err := tx.ExecContext(msg.Context(), "INSERT INTO "+topic+" VALUES ($1)", attempt)
			livetest.Check(t, err)
			return msg
		}
		write(first, "a").Ack()
		write(second, "rejected").Nack()
		write(second, "b").Ack()
		livetest.Until(t, c.pool, "the last write is committed", "SELECT EXISTS (SELECT FROM "+topic+" WHERE attempt = 'b')")
		if got := fmt.Sprint(livetest.QueryColumn[string](t, c.pool, "SELECT attempt FROM "+topic+" ORDER BY 1")); got != "[a b]" {
			t.Errorf("%s: committed %s, want [a b]", topic, got)
		}
	}
	if !livetest.QueryValue[bool](t, c.pool, `SELECT offset_acked = (SELECT max("offset") FROM watermill_durable) FROM watermill_offsets_durable`) {
		t.Error("the writes were committed without the position")
	}
}
