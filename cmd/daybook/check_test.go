package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
)

func TestCheckSaysThatPayloadsWereNotChecked(t *testing.T) {
	t.Parallel()
	var out, notes strings.Builder
	cmd := command(&settings{out: &out, errOut: &notes})
	cmd.SetArgs([]string{"check", "--database", postgrestest.New(t).Config().ConnString()})
	if err := cmd.ExecuteContext(t.Context()); err != nil || !strings.Contains(notes.String(), "payloads was not checked") {
		t.Errorf("printed %q, error %v", notes.String(), err)
	}
}
