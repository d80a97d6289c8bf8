package archtest

import (
	"os"
	"path"
	"strings"
	"testing"
)

// A phrase that no source file contains was reworded again, so its line no longer restores the released text.
func TestRewordedPhrasesExist(t *testing.T) {
	t.Parallel()
	var code strings.Builder
	for _, text := range readSources(t) {
		code.WriteString(strings.ReplaceAll(text, `\"`, `"`))
	}
	for _, table := range []string{"internal/worker/retry/reworded.tsv", "saga/sagatest/reworded.tsv"} {
		text, err := os.ReadFile(path.Join(root(t), table))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			current, released, ok := strings.Cut(line, "\t")
			if !ok {
				continue
			}
			if strings.Count(current, "%") != strings.Count(released, "%") {
				t.Errorf("%s: the two sides of %q have different verbs", table, line)
			}
			for part := range strings.SplitSeq(current, ": ") { // a reason and its remedy are separate strings
				if !strings.Contains(code.String(), part) {
					t.Errorf("%s: no source file contains %q: write the current wording before the tab", table, part)
				}
			}
		}
	}
}
