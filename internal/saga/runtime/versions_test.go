package runtime

import (
	"testing"
	"time"
)

// Each case observes the owner of the events once a second. The lease is two seconds.
func TestOwnerWatchDetectsMissingOwner(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		observations string // one character per observation: the owner's epoch, or "." for no owner; "!" is a commit before the next one
		want         int    // the observation since which no process has handled events, or -1
	}{
		"steady owner":                {"111111", -1},
		"no owner":                    {"...", 0},
		"owner stops":                 {"11...", 2},
		"owners die at once":          {"1.22.33.", 1},
		"owners keep changing":        {"1122334455", 2},
		"new owner commits":           {"..2!2", -1},
		"new owner commits and dies":  {"..2!2..", 4},
		"unobserved owner commits":    {"..!.", -1},
		"idle owner stays two leases": {"..222222", -1},
		"idle owner is too new":       {"..22222", 0},
	} {
		var a ownerWatch
		began, now, committed := time.Unix(1000, 0), time.Unix(1000, 0), time.Time{}
		for _, observation := range c.observations {
			if observation == '!' {
				committed = now
				continue
			}
			a.observe(now, observation != '.', int64(observation), committed, 2*time.Second)
			now = now.Add(time.Second)
		}
		got := -1
		if !a.missingSince.IsZero() {
			got = int(a.missingSince.Sub(began) / time.Second)
		}
		if got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
