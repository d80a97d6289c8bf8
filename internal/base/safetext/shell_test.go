package safetext

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestCommand(t *testing.T) {
	const retry = "daybook saga retry %s %s --step %s --reason WHY"
	for want, got := range map[string]string{
		`daybook saga retry order plain-1_x/y.z --step pay --reason WHY`: Command(retry, "order", "plain-1_x/y.z", "pay"),
		`daybook saga retry '' 'a b' --step 'it'\''s' --reason WHY`:      Command(retry, "", "a b", "it's"),
		`daybook saga retry --step='-y' --reason WHY -- order '-x'`:      Command(retry, "order", "-x", "-y"),
		`daybook saga why '$(rm)' "$(printf 'a\033')"`:                   Command("daybook saga why %s %s", "$(rm)", "a\x1b"),
		`daybook projection drop totals 2`:                               Command("daybook projection drop %s %d", "totals", 2),
		`daybook saga why -- '-a' KEY`:                                   Command("daybook saga why %s KEY", "-a"),
		`--after 'order 1'`:                                              Command("--after %s", "order 1"),
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// The stand-in for daybook is a shell function that prints its arguments.
func TestCommandSurvivesARealShell(t *testing.T) {
	values := []string{
		"", " ", "a  b", "$(touch x)", "`touch x`", "'; touch x; '", `"; touch x; "`, "'\x1b; touch x #", `\'; touch x #`, `a\`, "*", "~", "~root", "#a",
		"a>x", "{a,b}", "!!", "=ls", "$HOME", "%s%n\t", "-", "--", "-x", "--reason=x", "-\t", "\n", "a\n\n", "\ntouch x\n", "\x011", "\u202eabc", "é\u00a0", "\xff",
	}
	for c := 1; c < 128; c++ {
		values = append(values, string(rune(c)))
	}
	script := `daybook() { printf '%s\000' "$@"; }` + "\n"
	var want []string
	for _, v := range values {
		line := Command("daybook why %s --step %s", v, v)
		if Printable(line) != line || strings.Contains(line, "`") || strings.Contains(line, "  ") {
			t.Errorf("%q has an unprintable character, a backquote or two spaces in a row", line)
		}
		script += line + "\n"
		if strings.HasPrefix(v, "-") {
			want = append(want, "why", "--step="+v, "--", v)
		} else {
			want = append(want, "why", v, "--step", v)
		}
	}
	shells := []string{"sh"}
	if _, err := exec.LookPath("bash"); err == nil {
		shells = append(shells, "bash")
	}
	for _, shell := range shells {
		cmd := exec.CommandContext(t.Context(), shell, "-c", script)
		cmd.Dir = t.TempDir()
		out, err := cmd.CombinedOutput()
		if got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v\n got %q\nwant %q", shell, err, got, want)
		}
		if made, err := os.ReadDir(cmd.Dir); err != nil || len(made) > 0 {
			t.Errorf("%s created %v: %v", shell, made, err)
		}
	}
}
