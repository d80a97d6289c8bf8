package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// runInShell runs a printed command in sh and returns the arguments that daybook would receive. It fails the test if
// the command creates a file.
func runInShell(t *testing.T, line string) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `daybook() { printf '%s\000' "$@"; }; `+line)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if made, _ := os.ReadDir(cmd.Dir); err != nil || len(made) > 0 {
		t.Fatalf("%s: created %v: %v: %s", line, made, err, out)
	}
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}

func TestPrintedCommandsFindTheirInstance(t *testing.T) {
	t.Parallel()
	d := newSagaFixture(t)
	key := "2"
	for _, next := range []string{"$(touch x)", "--help", "'\x1b; touch x #\n"} {
		d.exec("UPDATE daybook.sagas SET key = $2 WHERE key = $1", key, next)
		key = next
		why, _ := run(t, "saga", "why", "--database", d.url, "--", "checkout", key)
		var pasted int
		for line := range strings.Lines(why) {
			if at := strings.Index(line, "daybook saga "); at >= 0 {
				pasted++
				found, rest, err := rootCommand(&settings{}).Find(runInShell(t, line[at:]))
				if err == nil {
					err = found.ParseFlags(rest)
				}
				if args := found.Flags().Args(); err != nil || len(args) != 2 || args[1] != key {
					t.Errorf("%s names %q, want the key %q: %v", line[at:], args, key, err)
				}
			}
		}
		if pasted != 5 {
			t.Errorf("%d commands, want retry, both answers, cancel and history:\n%s", pasted, why)
		}
	}
}
