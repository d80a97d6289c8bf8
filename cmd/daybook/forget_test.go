package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// commandChecker returns a function that runs a command on the database at url, and checks its exit code and output.
func commandChecker(t *testing.T, url string) func(code int, want string, args ...string) string {
	return func(code int, want string, args ...string) string {
		t.Helper()
		out, err := run(t, append(args, "--database", url)...)
		got := 0
		if err != nil {
			out, got = err.Error(), exitCode(err)
		}
		if got != code || !strings.Contains(out, want) {
			t.Errorf("%v: got exit code %d and %q, want %d and %q", args, got, out, code, want)
		}
		return out
	}
}

func TestForgetIsConfirmedAuditedAndResumed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	expect := commandChecker(t, pgtest.URL(pool))
	livetest.Exec(t, pool, "INSERT INTO daybook.subject_keys (subject, wrapped) VALUES ('7', 'key')")
	expect(1, "--reason is required", "forget", "7", "--yes")
	expect(1, "SUBJECT is empty", "forget", "", "--reason=r", "--yes")
	expect(1, "daybook migrate", "forget", "7", "--reason=r", "--yes", "--schema=other")
	expect(exitRefused, "give --yes", "forget", "7", "--reason=r")
	if out := expect(0, "", "erasure", "export"); out != "" {
		t.Fatalf("refused commands have erased %s", out)
	}
	expect(0, "is destroyed", "forget", "7", "--reason=ticket\x1b[2J", "--actor=support", "--yes", "--no-wait")
	if out := expect(0, "pending: processes may still have the key cached", "erasure", "list"); strings.Contains(out, "\x1b") {
		t.Errorf("control character in %q", out)
	}
	livetest.Exec(t, pool, "UPDATE daybook.erasures SET leases_end = now()")
	if out := expect(0, "such as commands", "forget", "7", "--reason=again", "--yes"); strings.Contains(out, "spelling") {
		t.Errorf("got %q, want no doubt about a subject that had a key", out)
	}
	wantContains(t, expect(0, `"completed_at"`, "erasure", "list", "--json"), `"actor": "support"`, `"reason": "ticket`)
	livetest.Exec(t, pool, "UPDATE daybook.erasures SET unencrypted = 2")
	expect(exitNotErased, "without encryption (rows: 2)", "forget", "7", "--reason=again", "--yes")
	expect(0, "not erased: 2 unencrypted events", "erasure", "list")
}

func TestForgetListsUncheckedPlaces(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	forget := func(code int, flags ...string) string {
		t.Helper()
		var out strings.Builder
		cmd := rootCommand(&settings{out: &out, errOut: &out})
		cmd.SetArgs(append([]string{"forget", "ann", "--reason=r", "--yes", "--database", pgtest.URL(pool)}, flags...))
		if err := cmd.ExecuteContext(t.Context()); (err == nil) != (code == 0) || err != nil && exitCode(err) != code {
			t.Errorf("%v: %v, want exit code %d", flags, err, code)
		}
		return out.String()
	}
	livetest.Exec(t, pool, "INSERT INTO daybook.subject_keys (subject, wrapped) VALUES ('ann', 'key')")
	livetest.Exec(t, pool, "INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('crm', 1, 'inbox')")
	forget(0, "--no-wait")
	livetest.Exec(t, pool, "UPDATE daybook.erasures SET leases_end = now()")
	forget(exitNotErased)
	wantContains(t, forget(0, "--accept=erasure-unchecked:crm"), `Not checked: erasures do not reach the tables that the handler of inbox "crm" writes`, "with the exceptions listed")
	livetest.Exec(t, pool, "UPDATE daybook.erasures SET unencrypted = 2, not_erased = '{field Phone}'")
	wantContains(t, forget(exitNotErased), "Not erased: 2 events")
	wantContains(t, forget(exitNotErased, "--json"), `"not_erased": [`, `"field Phone"`, `"unchecked": [`)
	expect := commandChecker(t, pgtest.URL(pool))
	expect(0, "field Phone; not checked: crm", "erasure", "list")
	wantContains(t, expect(0, "no defects", "check"), "finding erasure-incomplete", "finding erasure-unchecked:crm")
}

func TestForgetWarnsOfAnUnknownSubjectBeforeConfirmation(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, "INSERT INTO daybook.subject_keys (subject, wrapped) VALUES ('ann', 'key')")
	for subject, warned := range map[string]bool{"ann": false, "Ann": true} {
		var out strings.Builder
		cmd := rootCommand(&settings{out: &out, errOut: &out})
		cmd.SetArgs([]string{"forget", subject, "--reason=r", "--database", pgtest.URL(pool)})
		if err := cmd.ExecuteContext(t.Context()); exitCode(err) != exitRefused || strings.Contains(out.String(), "check its spelling") != warned {
			t.Errorf("%s: got %v and %q, want a refusal that warns only of an unknown subject", subject, err, &out)
		}
	}
}

func TestErasureImportIsAtomicAndRepeatable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	expect, path := commandChecker(t, pgtest.URL(pgtest.New(t))), filepath.Join(t.TempDir(), "erasures.jsonl")
	const line = `{"subject":"Zoë","actor":"a","reason":"r","requested_at":"2025-01-02T03:04:05Z"}` + "\n"
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(line)
	livetest.Check(t, err)
	for _, c := range []struct {
		text string
		code int
		want string
	}{
		{"\n", 1, "the list is empty"},
		{line + line[:30], 1, "line 2"},
		{line + `{"id":"7"}`, 1, "Subject"},
		{strings.Replace(line, "ë", "\xeb", 1), 1, "save the file as UTF-8"},
		{wide[2:], 1, "line 1: the text is not UTF-8"},
		{strings.Replace(wide, "\xeb\x00", "\x00\xd8", 1), 1, "line 1: the text is not UTF-8"},
		{strings.Replace(line, "ë", `\ud800`, 1), 1, "half of a surrogate pair"},
		{strings.Replace(line, "{", `{"subject":"ann",`, 1), 1, "a field twice"},
		{strings.Replace(line, "05Z", "05", 1), 1, `requested_at "2025-01-02T03:04:05" is not valid: give a time with a zone`},
		{"\ufeff" + strings.Replace(line, "T03:04:05Z", " 04:04:05+01", 1) + " \r\n" + line, 0, "1 erasure added"},
		{wide, 0, "0 erasures added"},
	} {
		livetest.Check(t, os.WriteFile(path, []byte(c.text), 0o600))
		expect(c.code, c.want, "erasure", "import", path)
	}
	if out := expect(0, "", "erasure", "export"); out != line {
		t.Errorf("exported %q, want the imported line", out)
	}
}

func TestKeysRotateToTheAddedKey(t *testing.T) {
	t.Parallel()
	expect, path := commandChecker(t, pgtest.URL(pgtest.New(t))), filepath.Join(t.TempDir(), "keyset.json")
	expect(0, "Added a key", "keys", "add", path)
	expect(0, "rewrapped", "keys", "rotate", path)
	old, err := os.ReadFile(path)
	livetest.Check(t, err)
	expect(0, "Added a key", "keys", "add", path)
	expect(0, "rewrapped", "keys", "rotate", path)
	livetest.Check(t, os.WriteFile(path, old, 0o600))
	expect(1, "privacy", "keys", "rotate", path)
}

func TestForgetOfAnUnknownSubjectFailsButBlocksIt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	expect := commandChecker(t, pgtest.URL(pool))
	livetest.Exec(t, pool, "INSERT INTO daybook.subject_keys (subject, wrapped) VALUES ('customer-42', 'key')")
	expect(exitUnknownSubject, "known subjects: customer-42", "forget", "custmer-42", "--reason=r", "--yes", "--no-wait")
	expect(0, "is destroyed", "forget", "customer-42", "--reason=r", "--yes", "--no-wait")
	if !livetest.QueryValue[bool](t, pool, "SELECT erasure IS NOT NULL FROM daybook.subject_keys WHERE subject = 'custmer-42'") {
		t.Error("the unknown subject is not blocked")
	}
	livetest.Exec(t, pool, "UPDATE daybook.erasures SET leases_end = now()")
	path := filepath.Join(t.TempDir(), "erasures.jsonl")
	livetest.Check(t, os.WriteFile(path, []byte(expect(0, "", "erasure", "export")), 0o600))
	expect(0, "none is pending", "erasure", "import", path, "--wait")
	if out := expect(0, "completed", "erasure", "list"); strings.Contains(out, "pending") {
		t.Errorf("an erasure is pending after import --wait:\n%s", out)
	}
	expect(exitUnknownSubject, "nothing was erased", "forget", "custmer-42", "--reason=r", "--yes", "--wait")
	expect(0, "is forgotten", "forget", "customer-42", "--reason=r", "--yes")
}
