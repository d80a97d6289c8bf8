package archtest

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
	"unicode"
)

// rejectedTerms maps words and pairs of words that code and docs must not contain to the term to use instead.
var rejectedTerms = map[string]string{
	"set aside": "blocked", "sets aside": "blocks", "kept aside": "copied",
	"tenure": "lease term", "tenures": "lease terms",
	"swiftly": "as a batch", "carefully": "with savepoints",
	"passes by": "skips", "sent away": "rejected", "sends away": "rejects",
	"stand still": "are frozen", "stands still": "is frozen",
	"vault": "state copier", "patience": "timeout",
	"carry out": "execute", "carries out": "executes", "carried out": "executed",
	"goes on": "continues", "went on": "continued",
	"mend": "fix", "mends": "fixes",
	"nobody": subject, "somebody": subject, "anybody": subject, "whoever": subject,
}

const subject = "the caller, event or worker that is meant"

// allowedTerms deletes the exported names and stored texts that contain a rejected term. They cannot change.
var allowedTerms = strings.NewReplacer(
	"--user=nobody", "",
	`"nobody"`, "", "`nobody`", "", // the Unix user
	"Patience", "", "SetAsideError", "", "WhereSetAside", "", "WasCarriedOut", "", "NoBody", "", // exported identifiers
	"set-aside", "", `"set aside"`, "", "`set aside`", "", `"carried out"`, "", "sentAway", "", // values that are stored in the database or parsed by clients
	"somebody to decide", "", // part of a message from an earlier release, which package sagatest still matches
)

func TestWording(t *testing.T) {
	t.Parallel()
	tree, seen := os.DirFS(root(t)), 0
	err := fs.WalkDir(tree, ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && (e.Name() == ".git" || e.Name() == "testdata"):
			return fs.SkipDir
		case path.Ext(name) != ".go" && path.Ext(name) != ".md", name == "internal/checks/archtest/wording_test.go":
			return nil
		}
		seen++
		text, err := fs.ReadFile(tree, name)
		for _, fault := range checkWording(string(text)) {
			t.Errorf("%s:%s", name, fault)
		}
		return err
	})
	if err != nil || seen < 100 {
		t.Fatalf("read %d files: %v", seen, err)
	}
}

// checkWording returns the rejected terms in the comments, names and strings of a file.
func checkWording(text string) (faults []string) {
	for i, line := range strings.Split(allowedTerms.Replace(text), "\n") {
		previous := ""
		for _, word := range splitWords(line) {
			for _, term := range []string{word, previous + " " + word} {
				if better, ok := rejectedTerms[term]; ok {
					faults = append(faults, fmt.Sprintf("%d: replace %q with: %s", i+1, term, better))
				}
			}
			previous = word
		}
	}
	return faults
}

// splitWords returns the words of a line in lower case. It also splits names, such as applyBatch.
func splitWords(line string) []string {
	var spaced strings.Builder
	previous := ' '
	for _, r := range line {
		if !unicode.IsLetter(r) || unicode.IsUpper(r) && unicode.IsLower(previous) {
			spaced.WriteByte(' ')
		}
		if unicode.IsLetter(r) {
			spaced.WriteRune(unicode.ToLower(r))
		}
		previous = r
	}
	return strings.Fields(spaced.String())
}

func TestWordingCheckFindsFaults(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{
		"// The key is set aside.\n// Nobody reads it.": 2,
		"func (t *leaseTenure) applySwiftly()":          2,
		`user.Lookup("nobody") // starts a worker`:      0,
	} {
		if got := checkWording(text); len(got) != want {
			t.Errorf("%q: got %q, want %d faults", text, got, want)
		}
	}
}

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
