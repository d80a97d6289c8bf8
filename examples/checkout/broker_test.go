package main

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// Orders have the same outcomes whether the dispatcher reads commands from the outbox or from the broker. The second
// run subscribes in the middle of the topic, where the first run stopped.
func TestOutcomesAreTheSameOverTheBroker(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s := newCLI(t)
	rows := slices.Repeat([]string{"ann,cup,1,895,visa,DE", "bob,lamp,2,17880,visa,FR"}, 2+exampletest.N(4))
	rows = append(rows, "cem,cup,1,895,declined,DE", "dan,sold-out,1,895,visa,DE", "eva,tray,1,1990,silent,DE", "fay,jar,3,3450,visa,AQ")
	file := writeOrders(t, rows...)
	s.mustRun(t, file)
	published := s.mustRun(t, "-broker", file)
	// Messages that the broker does not deliver are read from the outbox. That fallback must be the exception.
	match := regexp.MustCompile(`(?m)^command topic: \S+ messages from the broker \(including head messages\), (\d+) read from the outbox$`).
		FindStringSubmatch(published.stderr)
	if match == nil {
		t.Fatalf("stderr has no broker statistics:\n%s", published.stderr)
	}
	var sent int
	if err := s.pool.QueryRow(t.Context(), "SELECT count(*) FROM daybook.saga_commands WHERE key LIKE '2-%'").Scan(&sent); err != nil {
		t.Fatal(err)
	}
	if read, err := strconv.Atoi(match[1]); err != nil || read > sent/2 {
		t.Errorf("sent %d commands and read %s from the outbox, want at most half (error: %v)", sent, match[1], err)
	}
	direct, brokered := s.byPosition(t, 1), s.byPosition(t, 2)
	if len(direct) != len(rows) || !maps.Equal(direct, brokered) {
		t.Errorf("want %d equal outcomes; got %d without the broker:\n%v\nand %d with it:\n%v", len(rows), len(direct), direct, len(brokered), brokered)
	}
}
