package overview

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/daybook-go/daybook/internal/worker/report"
)

func TestCommandTypeThatHasStoppedSucceeding(t *testing.T) {
	t.Parallel()
	n := strings.Repeat
	// A letter is a command in the process a, b or c: upper case for a success, and lower case for a refusal. A dot is a
	// quiet ten minutes.
	for name, c := range map[string]struct{ history, want string }{
		"all refused":           {n("A", 62) + n("a", 245), "245 of its latest 245 commands were refused, against 0% before"},
		"after a deployment":    {n("A", 62) + n("b", 245), "245 of its latest 245"},
		"three processes":       {n("ABC", 100) + n("abc", 4), "12 of its latest 12"},
		"rare type":             {n("A.", 62) + n("a.", 12), "12 of its latest 12"},
		"stray successes":       {n("A", 62) + n(n("a", 300)+"A", 3) + n("a", 20), "920 of its latest 923"},
		"often refused before":  {n("aA", 300) + n("a", 40), "against 50% before"},
		"second incident":       {n("A", 62) + n("a", 5000) + n("A", 200) + n("a", 10), "10 of its latest 10"},
		"too few":               {n("A", 200) + n("a", 9), ""},
		"chance":                {n("aaA", 100) + n("a", 20), ""},
		"never succeeded":       {n("a", 500), ""},
		"seldom succeeded":      {n("aaaaaaaA", 50) + n("a", 500), ""},
		"repaired":              {n("A", 62) + n("a", 245) + "Aa", ""},
		"repaired elsewhere":    {n("A", 62) + n("b", 245) + "Cb", ""},
		"succeeding elsewhere":  {n("A", 62) + n("Ba", 245), ""},
		"more than an hour ago": {n("A", 62) + n("a", 245) + n(".", 7), ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(100 * 365 * 24 * time.Hour) // the simulated clock starts before the first slot of a tally
			var tallies [3]report.Tally
			for _, letter := range c.history {
				time.Sleep(time.Second)
				work := report.Work{Kind: report.CommandWork, Name: "order.place"}
				switch {
				case letter == '.':
					time.Sleep(10 * time.Minute)
				case unicode.IsUpper(letter):
					tallies[letter-'A'].Record(work, report.Succeeded, nil)
				default:
					tallies[letter-'a'].Record(work, report.Refused, nil)
				}
			}
			r := Reading{At: time.Now()}
			for i := range tallies {
				r.Processes = append(r.Processes, report.Process{Verdicts: tallies[i].Verdicts()})
			}
			r.checkRefusals()
			got := r.Suspicions()
			if (len(got) == 0) != (c.want == "") || len(got) > 0 && !strings.Contains(got[0].Summary, c.want) || len(r.Attention()) > 0 {
				t.Errorf("%s: got %+v, want the suspicion %q", name, r.Problems, c.want)
			}
		})
	}
}
