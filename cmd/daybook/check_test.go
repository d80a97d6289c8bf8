package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestCheckNotesUncheckedPayloads(t *testing.T) {
	t.Parallel()
	var out, notes strings.Builder
	cmd := rootCommand(&settings{out: &out, errOut: &notes})
	cmd.SetArgs([]string{"check", "--database", pgtest.New(t).Config().ConnString()})
	if err := cmd.ExecuteContext(t.Context()); err != nil || !strings.Contains(notes.String(), "payloads was not checked") {
		t.Errorf("got %q, %v; want a note that payloads were not checked", notes.String(), err)
	}
}

func TestCheckListsFindings(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	check := func(args ...string) (string, string, error) {
		var out, notes strings.Builder
		cmd := rootCommand(&settings{out: &out, errOut: &notes})
		cmd.SetArgs(append([]string{"check", "--database", pool.Config().ConnString()}, args...))
		err := cmd.ExecuteContext(t.Context())
		return out.String(), notes.String(), err
	}
	if out, _, err := check("--findings", "-o", "json"); err != nil || out != "[]\n" {
		t.Errorf("without findings: got %q, %v; want an empty list", out, err)
	}
	for _, accepted := range []bool{false, true} {
		risk := finding.Finding{Code: "some-risk", Subject: "order", Cause: "a cause\x1b[2J", Remedy: "a remedy", Accepted: accepted}
		if err := (findingstore.Store{DB: pool, Program: "shop"}).Replace(t.Context(), findingstore.Start, []finding.Finding{risk}); err != nil {
			t.Fatal(err)
		}
		out, _, err := check()
		if err != nil || !strings.Contains(out, "finding some-risk:order") || !strings.Contains(out, "a remedy") || strings.Contains(out, "\x1b") {
			t.Errorf("got %q, %v; want the sanitized finding and its remedy", out, err)
		}
		if out, notes, err := check("-o", "json"); err != nil || out != "[]\n" || !strings.Contains(notes, "some-risk") {
			t.Errorf("as JSON: got stdout %q, stderr %q, %v; want the finding on stderr only", out, notes, err)
		}
		if out, _, err := check("--findings", "-o", "json"); (err == nil) != accepted || !strings.Contains(out, `"code": "some-risk"`) {
			t.Errorf("accepted %t: got %q, %v; want the finding, and an error unless it is accepted", accepted, out, err)
		}
	}
}
