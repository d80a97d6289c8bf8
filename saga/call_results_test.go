package saga_test

import (
	"context"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

// checkResultReachesTheFold passes a result to the fold from the function, and from an operator.
func checkResultReachesTheFold[R any](t *testing.T, result R) {
	t.Helper()
	folds := 0
	call := saga.Call(func(context.Context, sale, saga.Invocation) (R, error) { return result, nil }, func(s sale, got R) sale {
		folds++
		if !reflect.DeepEqual(got, result) {
			t.Errorf("the fold got %#v, want %#v", got, result)
		}
		return s
	})
	p := saleProcess(saleStep{Name: "quote", Do: call, Pivot: true})
	d := driveSale(t, p)
	encoded, err := d.parts.Calls[0].Run(t.Context(), sale{}, uuid.New(), uuid.Nil, "")
	if err != nil || encoded.Err != nil {
		t.Fatalf("%T: %v, %v", result, err, encoded.Err)
	}
	d.feed(replyTo(d.sent[0], flow.Reply{State: flow.ReplyDone, ContentType: encoded.ContentType, Result: string(encoded.Data)}))

	answer := operatorAction(flow.ActionAnswer)
	payload, _ := json.Marshal(result)
	answer.Action.Event = &eventstore.RecordedEvent{EventData: eventstore.EventData{Type: flow.ResultAnswer, Data: payload}}
	driveSale(t, p).feed(answer)
	if folds != 2 || d.i.State != flow.Completed {
		t.Errorf("%T: got %d folds and %+v, want 2 and a completed instance", result, folds, d.i)
	}
}

func TestCallMayReturnAnyStorableType(t *testing.T) {
	t.Parallel()
	receipt := saleReceipt{"r1"}
	checkResultReachesTheFold(t, &receipt)
	checkResultReachesTheFold(t, &saleReceipt{})
	checkResultReachesTheFold(t, (*saleReceipt)(nil))
	checkResultReachesTheFold(t, []*saleReceipt{&receipt})
	checkResultReachesTheFold(t, []saleReceipt(nil))
	checkResultReachesTheFold(t, map[string]saleReceipt{"a": receipt})
	checkResultReachesTheFold(t, []byte("pdf"))
	checkResultReachesTheFold(t, "r1")
	checkResultReachesTheFold(t, new(42))
	checkResultReachesTheFold(t, uuid.UUID{1})
	checkResultReachesTheFold(t, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
}

func resultError[R any]() string {
	call := saga.Call(returns[R], func(s sale, _ R) sale { return s })
	if err := saga.Define(saleProcess(saleStep{Name: "quote", Do: call, Pivot: true})).Validate(); err != nil {
		return err.Error()
	}
	return ""
}

func TestUnstorableResultIsNamedAsItWasWritten(t *testing.T) {
	t.Parallel()
	type stream struct{ Lines chan string }
	for _, c := range []struct{ got, want string }{
		{resultError[*stream](), "the result *saga_test.stream cannot be stored"},
		{resultError[[]stream](), "the result []saga_test.stream cannot be stored"},
		{resultError[*[]string](), "the result *[]string cannot be stored"},
		{resultError[*error](), "the result *error is an interface"},
	} {
		if !strings.Contains(c.got, c.want) || strings.Contains(c.got, "**") {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}
