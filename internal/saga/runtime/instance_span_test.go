package runtime

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// spanText records the name and the attributes of a span.
type spanText struct{ strings.Builder }

func (s *spanText) Rename(name string) { s.WriteString("name=" + name + "\n") }
func (*spanText) Finish(error)         {}

func (s *spanText) Set(attrs ...slog.Attr) {
	for _, a := range attrs {
		s.WriteString(a.String() + "\n")
	}
}

func TestSpanIsNamedAfterTheStepOfAnItem(t *testing.T) {
	span, txn := &spanText{}, &txn{Saga: &Saga{name: "checkout"}}
	sent := flow.Effects{Commands: []flow.Command{{Step: flow.ItemStep("reserve", "tea"), Direction: flow.Do}}}
	txn.describeSpan(instrument.Span{Recorder: span}, &instance{state: &flow.Instance{}}, input{}, sent)
	if got := span.String(); !strings.Contains(got, "name=daybook.saga checkout.reserve\n") || strings.Contains(got, "tea") {
		t.Errorf("got the span\n%s", got)
	}
}
