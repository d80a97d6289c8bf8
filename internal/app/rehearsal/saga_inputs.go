package rehearsal

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

type bufferedInput struct {
	Number int64
	Body   []byte
}

// whyBlocked returns "" if m can read the timers, early answers and buffered inputs of a restored instance.
func (r *run) whyBlocked(ctx context.Context, m flow.Router, i *storedInstance) (cause string, _ error) {
	var timers []string
	for _, stored := range i.timers {
		if _, name, ok := flow.ParseTimer(i.Saga, stored); ok {
			timers = append(timers, name)
		}
	}
	failure := m.CheckPending(&i.Instance, timers)
	var after int64
	for left := i.buffered; left > 0 && failure == nil; {
		rows, _ := r.Pool.Query(ctx, pgsql.Expand(shapecheck.InputsSQL, r.Schema), i.Saga, i.Key, i.Run, after)
		page, err := pgx.CollectRows(rows, pgx.RowToStructByPos[bufferedInput])
		if err != nil || len(page) == 0 {
			return "", err
		}
		failure = checkInputs(m, &i.Instance, page)
		after = page[len(page)-1].Number
		left -= len(page)
	}
	if failure == nil || viewcheck.IsMissingKey(failure) {
		return "", failure
	}
	return "a waiting timer or event cannot be processed: " + causeOf(failure, r.HasKeys), nil
}

func checkInputs(m flow.Router, i *flow.Instance, inputs []bufferedInput) error {
	for _, stored := range inputs {
		in, _, err := flow.DecodeInput(stored.Body)
		if err == nil && in.Event != nil {
			_, err = flow.Expand(m, in.Event)
		} else if err == nil && in.Timer != "" {
			err = m.CheckPending(i, []string{in.Timer})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
