package blocking

import (
	"testing"
	"time"
)

func TestFindStandbys(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		setting      string
		asynchronous bool
		connected    []string
		waited       time.Duration
		want         bool
	}{
		{setting: ""},
		{setting: "walproposer", connected: []string{""}, waited: time.Second},
		{setting: "walproposer", connected: []string{""}, waited: time.Minute, want: true},
		{setting: "s1", want: true},
		{setting: "s1", connected: []string{"backup"}, want: true},
		{setting: "s1, s2", connected: []string{"S2"}},
		{setting: "*", connected: []string{"walreceiver"}},
		{setting: `FIRST 2 ("a, ""b""", c)`, connected: []string{`a, "b"`, "c"}},
		{setting: "any 2(a,b,c)", connected: []string{"c"}, want: true},
		{setting: "2 (*)", connected: []string{"a"}, want: true},
		{setting: "s1", asynchronous: true},
		{setting: "s1", asynchronous: true, waited: time.Second, want: true},
		{setting: "s1", connected: []string{"s1"}, waited: time.Second},
		{setting: "s1", connected: []string{"s1"}, waited: time.Minute, want: true},
	} {
		if got := findStandbys(c.setting, c.asynchronous, c.connected, c.waited); (got != nil) != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
