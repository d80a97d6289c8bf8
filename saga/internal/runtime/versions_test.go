package runtime

import (
	"testing"
	"time"
)

// Looks at who owns the events, a second apart, with a lease of two seconds.
func TestAbsence(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		looks string // a digit is the epoch of an owner, a point that there is none, an exclamation mark a commit before the look
		want  int    // since which look nobody takes events; -1: somebody does
	}{
		"it has always run":              {"111111", -1},
		"none runs":                      {"...", 0},
		"it ends":                        {"11...", 2},
		"an owner dies at once":          {"1.22.33.", 1},
		"it dies, and the next is there": {"1122334455", 2},
		"it commits":                     {"..2!2", -1},
		"it commits, and dies":           {"..2!2..", 4},
		"it commits and is gone before it was seen": {"..!.", -1},
		"nothing comes, and it stays":               {"..222222", -1},
		"it does not stay yet":                      {"..22222", 0},
	} {
		var a ownerWatch
		began, now, committed := time.Unix(1000, 0), time.Unix(1000, 0), time.Time{}
		for _, look := range c.looks {
			if look == '!' {
				committed = now
				continue
			}
			a.observe(now, look != '.', int64(look), committed, 2*time.Second)
			now = now.Add(time.Second)
		}
		got := -1
		if !a.missingSince.IsZero() {
			got = int(a.missingSince.Sub(began) / time.Second)
		}
		if got != c.want {
			t.Errorf("%s: want %d, got %d", name, c.want, got)
		}
	}
}
