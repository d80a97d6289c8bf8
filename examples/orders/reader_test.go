package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

const (
	header = "ocel:eid,ocel:activity,ocel:timestamp,ocel:type:items,ocel:type:orders,ocel:type:packages,price\n"
	placed = `1.0,place order,2025-03-01 09:00:00.000Z,"['a','b']",['7'], ,1250.5` + "\n"
)

func TestEquivalentRowsHaveSameDigest(t *testing.T) {
	for _, row := range []string{
		placed,
		`1, Place  Order ,2025-03-01T10:00:00+01:00,"[""b"", ""a""]",7,,"1,250.50"`,
		`"1,0",place order,2025-03-01 09:00:00,"[a,b]",7.0,[],"1250,5"`,
		` 1 , place order , 2025-03-01 09:00:00 , "[a,b]" , 7 , , 1.2505E+03 `,
		`1.0E+00,place order,2025-03-01 09:00:00,"[a,b]",7E+00,,"1,2505E+03"`,
		"2,pay order,2025-03-02 09:00:00Z,,7,,\n" + placed, // newest first
	} {
		commands, err := readLog(strings.NewReader(header+row), nil)
		exampletest.Check(t, err)
		// Digests are stored, so this value must not change.
		if got := commands[0]; got.Digest != "da3e8d3a7412d0eab766b0fe185d912d" {
			t.Errorf("%s: got %+v, which has the wrong digest", row, got)
		}
	}
}

func TestAccentsOfIDsAreComposed(t *testing.T) {
	rows := "1,place order,2025-03-01 09:00:00,[a],caf\u00e9,,1\n2,pay order,2025-03-02 09:00:00,,cafe\u0301,,\n"
	commands, err := readLog(strings.NewReader(header+rows), nil)
	if err != nil || commands[0].target != "caf\u00e9" || commands[1].target != "caf\u00e9" {
		t.Errorf("got %+v, %v; want two commands for the order café", commands, err)
	}
}

func TestBadRowsNameFileLineAndRemedy(t *testing.T) {
	for _, c := range []struct{ old, new, want string }{
		{"1.0", "", "missing or invalid ID: write"},
		{"['7']", "NaN", "missing or invalid ID: write"},
		{"place order", "cancel order", "unknown activity: use one of"},
		{"2025-03-01", "01/03/2025", "not an ISO 8601 timestamp: write"},
		{"['7']", "8.8E+05", "missing or invalid ID: write"},
		{"['7']", "[]", "missing or invalid ID: write"},
		{"['7']", "['7'", "missing or invalid ID: write"},
		{"['7']", `"['7','8']"`, "the limit is 1: split"},
		{"'b'", "'a'", "a is listed twice: list"},
		{"1250.5", "1.250", "decimals or thousands: write"},
		{"1250.5", "", "not a price: write"},
		{"1250.5", "-1", "not a price: write"},
		{"1250.5", "0.001", "not a price: write"},
		{"1250.5", "1000000000", "not a price: write"},
		{"1250.5", "3", "line 2 has the same ID: give"},
	} {
		p := program{url: "invalid: a bad file must not reach the database"}
		err := p.importFile(p.command(), []string{writeLog(t, placed+strings.Replace(placed, c.old, c.new, 1))})
		wantText(t, err, "log.csv: line 3, column")
		wantText(t, err, c.want)
	}
}
