package registry_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The texts are those that every release stores.
func TestStoredTexts(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{
		{registry.SagaConsumer("pay"), "saga-pay"},
		{registry.SagaReplies("pay"), "saga-pay-replies"},
		{registry.TopicSource("ledger"), "topic ledger"},
		{registry.WithoutEpochs("topic a, epoch b, epoch 1, before 2 3"), "topic a, epoch b"},
		{registry.WithoutEpochs("topic a"), "topic a"},
		{registry.Retirement("ann", "unused"), "retired by ann: unused"},
		{registry.Replaced.With("x"), "replaced by x"},
		{registry.EventFailed.With("x"), "blocked: x"},
		{registry.InlineFailed.With("x"), "inline: x"},
		{registry.SwitchFailed.With("x"), "the switch failed: x"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
	shadow := registry.Ref{Version: 3}.Shadow()
	if shadow.Version != -3 || !shadow.IsShadow() || shadow.Number() != 3 || shadow.Shadow() != shadow {
		t.Errorf("the shadow of version 3 is %#v", shadow)
	}
}

func TestEveryKindHasRowAndIsDocumented(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("kind.go")
	must(t, err)
	format, err := os.ReadFile("../../../docs/format.md")
	must(t, err)
	declared := regexp.MustCompile(`Kind = "(.+?)"`).FindAllStringSubmatch(string(source), -1)
	if len(declared) != len(registry.Kinds()) {
		t.Errorf("kind.go declares %d kinds, but the table has %v", len(declared), registry.Kinds())
	}
	listed := regexp.MustCompile("(?m)^\\| `consumers` .*").FindString(string(format))
	for _, kind := range registry.Kinds() {
		if !strings.Contains(listed, "`"+string(kind)+"`") {
			t.Errorf("the row of consumers in format.md does not name the kind %s", kind)
		}
	}
}

func TestGoAndSQLDecodeAlike(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	holds := func(t *testing.T, value, condition string, want bool) {
		t.Helper()
		var got bool
		must(t, pool.QueryRow(t.Context(), "SELECT "+condition+` FROM (
  SELECT $1::text AS consumer, $1::text AS owner, 'saga' AS kind, 'infinity'::timestamptz AS expires_at) c`, value).Scan(&got))
		if got != want {
			t.Errorf("%s is %t for %q", condition, got, value)
		}
	}
	t.Run("sagas", func(t *testing.T) {
		for _, name := range []string{"pay", "replies", "saga", "saga-pay", "x-replies-y", "a b: c"} {
			for consumer, replies := range map[string]bool{registry.SagaConsumer(name): false, registry.SagaReplies(name): true} {
				if saga, got := registry.SagaOf(consumer); saga != name || got != replies {
					t.Errorf("SagaOf(%q) = %q, %t", consumer, saga, got)
				}
				holds(t, consumer, registry.IsRepliesSQL("consumer"), replies)
				holds(t, consumer, registry.IsSagaEventsSQL("c"), !replies)
				holds(t, consumer, registry.SagaOfSQL("consumer")+" = '"+name+"'", !replies)
				holds(t, consumer, registry.SagaConsumerSQL("'"+name+"'")+" = consumer", !replies)
				holds(t, consumer, registry.SagaRepliesSQL("'"+name+"'")+" = consumer", replies)
			}
		}
		if saga, replies := registry.SagaOf(registry.SagaConsumer("x-replies")); saga != "x" || !replies { // why that name is refused
			t.Errorf("got %q, %t", saga, replies)
		}
		if saga, replies := registry.SagaOf("mail-replies"); saga != "" || replies {
			t.Errorf("got %q, %t", saga, replies)
		}
		holds(t, "mail-replies", registry.IsRepliesSQL("consumer"), false)
	})
	t.Run("sources", func(t *testing.T) {
		for _, topic := range []string{"any", "topic x", "a: b", "a, epoch b"} {
			if got, ok := registry.TopicOf(registry.TopicSource(topic)); got != topic || !ok {
				t.Errorf("topic %q is decoded as %q", topic, got)
			}
		}
		for _, source := range []string{"", "any", "topic any", "topical"} {
			_, isTopic := registry.TopicOf(source)
			holds(t, source, registry.ReadsTopicSQL("consumer"), isTopic)
			holds(t, source, registry.ReadsLogSQL("consumer"), source == "" || source == "any")
		}
	})
	t.Run("notes", func(t *testing.T) {
		notes := []registry.Note{registry.Retired, registry.Replaced, registry.EventFailed, registry.InlineFailed, registry.SwitchFailed}
		for _, outer := range notes {
			for _, inner := range notes {
				text := outer.With(inner.With("a: b"))
				if got := registry.NoteOf(text); got != outer {
					t.Errorf("NoteOf(%q) = %q", text, got)
				}
				holds(t, text, inner.SQL("owner"), inner == outer)
			}
		}
		if got := registry.NoteOf("it was retired by ann"); got != "" {
			t.Errorf("got the note %q", got)
		}
		for owner, want := range map[string]bool{"": false, "hold": false, "operator": false, "hold/12/a": true} {
			if registry.IsWorker(owner) != want {
				t.Errorf("IsWorker(%q) = %t", owner, !want)
			}
			holds(t, owner, registry.HasWorkerSQL("c"), want)
		}
	})
	t.Run("kinds", func(t *testing.T) {
		for _, k := range []registry.Kind{"projection", "inline", "saga", "dispatcher", "relay", "inbox", "newer"} {
			holds(t, string(k), registry.KindSQL("consumer", registry.Kind.IsRetirable), slices.Contains([]registry.Kind{"dispatcher", "inbox", "relay"}, k))
			holds(t, string(k), registry.KindSQL("consumer", registry.Kind.IsProjection), k == "projection" || k == "inline")
			holds(t, string(k), registry.KindSQL("consumer", registry.Kind.IsFedByAppends), k == "relay" || k == "inline")
			holds(t, string(k), registry.KindSQL("consumer", registry.Kind.IsForeign), k == "inbox")
		}
	})
}
