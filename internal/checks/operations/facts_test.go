package operations

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

// facts are what one tenant has seen, by name.
type facts map[string]string

// absent is the value of a fact that was not noted.
const absent = ""

// note records the result of a call: its error if it has one, and otherwise its value.
func (t *tenant) note(name string, value any, err error) {
	t.Helper()
	text := fmt.Sprintf("%+v", value)
	if err != nil {
		text = describe(err)
	}
	t.noteAs(t.section+"/"+name, text)
}

// noteRefusal records the error of a call, if it has one. If the error contains the expected words, it records only those.
func (t *tenant) noteRefusal(name string, err error, words string) {
	t.Helper()
	if err != nil && strings.Contains(err.Error(), words) {
		t.note(name, words, nil)
	} else if err != nil {
		t.note(name, nil, err)
	}
}

// noteQuery records the rows of a query with one column of text.
func (t *tenant) noteQuery(name, sql string, args ...any) {
	t.Helper()
	t.note(name, strings.Join(livetest.QueryColumn[string](t, t.shop().pool, sql, args...), ", "), nil)
}

func (t *tenant) noteAs(name, value string) {
	t.Helper()
	name = strings.ReplaceAll(name, t.mark(""), "")
	if _, found := t.facts[name]; found {
		t.Fatalf("two facts have the name %q", name)
	}
	t.facts[name] = erasedText.ReplaceAllString(strings.ReplaceAll(value, t.mark(""), ""), "[erased]")
}

// erasedText matches an erased string with its suffix, which a row lacks if an OnForget has written it.
var erasedText = regexp.MustCompile(`\[erased\][0-9a-z]*`)

// knownErrors are noted by name, because their texts contain stored names and positions. The first match counts.
var knownErrors = []struct {
	name string
	err  error
}{
	{"ErrUnknownTenant", eventstore.ErrUnknownTenant},
	{"ErrStreamDeleted", eventstore.ErrStreamDeleted},
	{"ErrStreamClosed", eventstore.ErrStreamClosed},
	{"ErrReusedKey", eventstore.ErrReusedKey},
	{"ErrTaken", eventstore.ErrTaken},
	{"ErrHistory", eventstore.ErrHistory},
	{"ErrForgotten", privacy.ErrForgotten},
	{"ErrRefused", aggregate.ErrRefused},
	{"ErrNoOperation", bus.ErrNoOperation},
	{"ErrNotFound", projection.ErrNotFound},
	{"ErrParked", projection.ErrParked},
	{"ErrNoInstance", sagaadmin.ErrNoInstance},
}

func describe(err error) string {
	for _, known := range knownErrors {
		if errors.Is(err, known.err) {
			return known.name
		}
	}
	return "error: " + strings.ReplaceAll(err.Error(), "\n", " ")
}

const twinFile = "testdata/twin.txt"

func readTwin(t *testing.T) facts {
	text, err := os.ReadFile(twinFile)
	livetest.Check(t, err)
	twin := facts{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " = ")
		twin[name] = value
	}
	return twin
}

func writeTwin(t *testing.T, twin facts) {
	var text strings.Builder
	names := slices.Sorted(maps.Keys(twin))
	for _, stage := range []string{filled, waiting, finished, continued} {
		for _, name := range names {
			if strings.HasPrefix(name, stage+"/") && twin[name] != absent {
				fmt.Fprintf(&text, "%s = %s\n", name, twin[name])
			}
		}
	}
	livetest.Check(t, os.WriteFile(twinFile, []byte(text.String()), 0o644))
}
