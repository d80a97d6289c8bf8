package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// controlText has C0, DEL, C1, bidi and tag characters, a line separator, and a forged row.
const controlText = "é\x1b[2J\a\r\x7f\u009b\u202e\u2066\u2028\U000e0041\nforged\trow"

func wantSanitized(t *testing.T, name, out string) {
	t.Helper()
	if !strings.Contains(out, "forged") {
		t.Errorf("%s does not show the text:\n%s", name, out)
	}
	if strings.Contains(out, "\nforged") || strings.Contains(out, "forged  ") ||
		strings.ContainsFunc(out, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
		t.Errorf("%s prints control characters: %q", name, out)
	}
}

func TestStoredTextCannotControlTheTerminal(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t)
	f.park(1, "order-1", "paid\rnot paid", controlText)
	f.exec(`INSERT INTO daybook.consumers (consumer, version, kind, state, reason) VALUES ($1, 1, $1, 'stopped', $1)`, controlText)
	f.exec(`UPDATE daybook.segments SET owner = $1, expires_at = now() + interval '1 hour'`, controlText)
	d := newSagaFixture(t)
	d.exec(`UPDATE daybook.sagas SET stuck = $1, stuck_step = $1, stuck_text = $1, awaits = $1 WHERE key = '2'`, controlText)
	d.exec(`UPDATE daybook.saga_history SET text = $1, actor = $1, reason = $1`, controlText)
	d.exec(`UPDATE daybook.timers SET does = $1`, controlText)

	commands := [][]string{
		{"status", "--database", f.url}, {"status", "--over", "1ms", "--database", f.url}, d.argv("pause", "checkout", "2", "--dry-run"),
	}
	for _, args := range [][]string{
		f.argv("list"), f.argv("show", f.ids[0].String()), d.argv("list", "checkout"), d.argv("why", "checkout", "1"), d.argv("history", "checkout", "1"),
	} {
		commands = append(commands, args, append(args, "--json"))
	}
	for _, args := range commands {
		out, err := run(t, args...)
		if err != nil && exitCode(err) != exitStuck {
			t.Errorf("%v: %v", args, err)
		}
		wantSanitized(t, strings.Join(args, " "), out)
	}
}

func TestErrorsCannotControlTheTerminal(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	printError(&out, errors.New(controlText))
	wantSanitized(t, "an error", out.String())
}

func TestEscapedJSONKeepsItsValues(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	if err := printJSON(&out, map[string]string{controlText: controlText}); err != nil {
		t.Fatal(err)
	}
	wantSanitized(t, "JSON", out.String())
	var got map[string]string
	if err := json.Unmarshal([]byte(out.String()), &got); err != nil || got[controlText] != controlText {
		t.Errorf("decoded %q, %v; want the original text", got, err)
	}
}

func TestCommandsPrintThroughTheSanitizer(t *testing.T) {
	t.Parallel()
	direct := regexp.MustCompile(`fmt\.(Fp|P)rint|cmd\.Print|io\.WriteString|json\.NewEncoder`)
	files, err := filepath.Glob("*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d source files: %v", len(files), err)
	}
	for _, name := range files {
		if name == "output.go" || strings.HasSuffix(name, "_test.go") {
			continue
		}
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if call := direct.Find(source); call != nil {
			t.Errorf("%s uses %s: use the functions of output.go", name, call)
		}
	}
}
