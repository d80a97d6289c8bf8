package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// sagaSubcommands returns the subcommands of saga, except help.
func sagaSubcommands(t *testing.T) []*cobra.Command {
	t.Helper()
	cmd, _, err := rootCommand(&settings{}).Find([]string{"saga"})
	if err != nil {
		t.Fatal(err)
	}
	var verbs []*cobra.Command
	for _, c := range cmd.Commands() {
		if c.Name() != "help" {
			verbs = append(verbs, c)
		}
	}
	return verbs
}

// The help of each saga command has a description, all flags, the exit codes and valid examples.
func TestHelpOfSagaCommands(t *testing.T) {
	t.Parallel()
	verbs := sagaSubcommands(t)
	if len(verbs) != 14 {
		t.Errorf("got %d commands, want 14", len(verbs))
	}
	for _, verb := range verbs {
		for _, flag := range []string{"-h", "--help"} {
			var out bytes.Buffer
			cmd := rootCommand(&settings{})
			cmd.SetOut(&out)
			cmd.SetArgs([]string{"saga", verb.Name(), flag})
			if err := cmd.Execute(); err != nil {
				t.Errorf("%s %s: %v", verb.Name(), flag, err)
			}
			for _, want := range []string{"Exit codes: 0 ", "1 failed", "Examples:\n  daybook saga " + verb.Name(), "Usage:\n  daybook saga " + verb.Name() + " "} {
				if !strings.Contains(out.String(), want) {
					t.Errorf("the help of %s lacks %q:\n%s", verb.Name(), want, out.String())
				}
			}
			verb.Flags().VisitAll(func(f *pflag.Flag) {
				if !strings.Contains(out.String(), "--"+f.Name) || len(f.Usage) < 8 {
					t.Errorf("the help of %s lacks --%s", verb.Name(), f.Name)
				}
			})
		}
		if len(strings.Split(verb.Long, "\n\n")[0]) < len(verb.Short)/2 {
			t.Errorf("the description of %s is too short: %s", verb.Name(), verb.Long)
		}
		for line := range strings.Lines(verb.Example) {
			words := shellWords(strings.TrimSpace(line))
			found, rest, err := rootCommand(&settings{}).Find(words[1:])
			if err == nil {
				err = found.ParseFlags(rest)
			}
			if err == nil {
				err = found.ValidateArgs(found.Flags().Args())
			}
			if err != nil || found.Name() != verb.Name() {
				t.Errorf("%s: %v", line, err)
			}
		}
	}
}

// A usage error names the mistake, suggests a correction if there is one, and points to the help.
func TestSagaUsageErrors(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"wyh checkout 812":               "unknown command \"wyh\" for \"daybook saga\"; did you mean why? see `daybook saga --help`",
		"x\x1b":                          "unknown command \"x�\" for \"daybook saga\"; see `daybook saga --help`",
		"why":                            "SAGA is missing: daybook saga why takes SAGA KEY; see `daybook saga why --help`",
		"why checkout":                   "KEY is missing: daybook saga why takes SAGA KEY; see `daybook saga why --help`",
		"why checkout 812 813":           "unexpected argument \"813\": daybook saga why takes SAGA KEY; see `daybook saga why --help`",
		"retry":                          "SAGA is missing: daybook saga retry takes SAGA [KEY…]; see `daybook saga retry --help`",
		"retry checkout 812 --stp pay":   "unknown flag: --stp; did you mean --step? see `daybook saga retry --help`",
		"retry checkout 812 --nothing":   "unknown flag: --nothing; see `daybook saga retry --help`",
		"retry checkout 812 -x":          "unknown shorthand flag: 'x' in -x; see `daybook saga retry --help`",
		"retry checkout 812 --rate fast": "invalid argument \"fast\" for \"--rate\" flag: must be a number; see `daybook saga retry --help`",
		"list checkout --older 5":        "invalid argument \"5\" for \"--older\" flag: must be a duration like \"30s\" or \"5m\"; see `daybook saga list --help`",
		"list checkout --overdue 0s":     "--overdue 0s: must be above 0",
		"why checkout 812 --overdue -1h": "--overdue -1h0m0s: must be above 0",
		"plans a b":                      "unexpected argument \"b\": daybook saga plans takes [PLAN]; see `daybook saga plans --help`",
		"cancel-plan --reason x":         "PLAN is missing: daybook saga cancel-plan takes PLAN; see `daybook saga cancel-plan --help`",
		"pause checkout 812 --reason x --wait --bak": "unknown flag: --bak; see `daybook saga pause --help`",
	} {
		_, err := run(t, append(append([]string{"saga"}, strings.Fields(line)...), "--database", "postgres://127.0.0.1:1/none")...)
		if err == nil || err.Error() != want || exitCode(err) != 1 {
			t.Errorf("%s: got %v (exit %d), want %s", line, err, exitCode(err), want)
		}
	}
	for _, args := range [][]string{{"why", "", "812"}, {"why", "checkout", ""}, {"retry", "checkout", "812", "", "--reason", "x"}} {
		if _, err := run(t, append([]string{"saga"}, args...)...); err == nil || !strings.Contains(err.Error(), " is empty; see `daybook saga ") {
			t.Errorf("%q: got %v, want an error about the empty argument", args, err)
		}
	}
}
