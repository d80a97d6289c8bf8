package main

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// eachCommand visits cmd and all commands below it. The path omits the program's name.
func eachCommand(cmd *cobra.Command, visit func(path string, cmd *cobra.Command)) {
	visit(strings.Join(strings.Fields(cmd.CommandPath())[1:], " "), cmd)
	for _, child := range cmd.Commands() {
		eachCommand(child, visit)
	}
}

func TestEveryCommandHasHelpAndValidExamples(t *testing.T) {
	t.Parallel()
	redirection := regexp.MustCompile(` [|>#] .*`)
	eachCommand(rootCommand(&settings{}), func(path string, cmd *cobra.Command) {
		out, err := run(t, append(strings.Fields(path), "--help")...)
		if err != nil || cmd.Short == "" || len(cmd.Short) > 70 || cmd.Long == "" || !strings.Contains(cmd.Example, cmd.CommandPath()) {
			t.Errorf("%q needs a summary of up to 70 characters, a description and an example: %v\n%s", path, err, out)
		}
		if cmd.HasParent() && len(cmd.Parent().Groups()) > 0 && cmd.GroupID == "" && path != "version" {
			t.Errorf("%q is in no group", path)
		}
		if strings.Contains(out, "[=") || strings.Contains(out, "(default 0s)") {
			t.Errorf("%q shows a value after a switch, or a zero as a default:\n%s", path, out)
		}
		for line := range strings.SplitSeq(out, "\n") {
			if len([]rune(line)) > 100 {
				t.Errorf("%q has a line of more than 100 characters: %s", path, line)
			}
		}
		for line := range strings.SplitSeq(cmd.Example, "\n") {
			_, args, _ := strings.Cut(redirection.ReplaceAllString(line, ""), "daybook ")
			found, rest, err := rootCommand(&settings{}).Find(shellWords(args))
			if err == nil {
				err = found.ParseFlags(rest)
			}
			if err == nil {
				err = found.ValidateArgs(found.Flags().Args())
			}
			if err != nil {
				t.Errorf("example %q: %v", line, err)
			}
		}
	})
}

// A command counts as a read unless it records an actor or is listed here.
func TestEveryReadCommandTakesOutputJSON(t *testing.T) {
	t.Parallel()
	others := []string{"console", "dev stop", "dev unmark", "dev url", "reset", "migrate", "epoch keep", "epoch new", "epoch accept-loss", "erasure import", "keys add", "keys rotate", "tenant evict", "tenant release"}
	s := &settings{}
	eachCommand(rootCommand(s), func(path string, cmd *cobra.Command) {
		if cmd.HasSubCommands() && path != "epoch" || cmd.Flag("actor") != nil || slices.Contains(others, path) {
			return
		}
		for _, flags := range []string{"-o json", "--output=json", "--json"} {
			s.json = false
			if err := cmd.ParseFlags(strings.Fields(flags)); err != nil || !s.json {
				t.Errorf("%s %s does not select JSON: %v", path, flags, err)
			}
		}
		if err := cmd.ParseFlags([]string{"-o", "yaml"}); err == nil || !strings.Contains(err.Error(), "use text or json") {
			t.Errorf("%s -o yaml: got %v, want an error that lists the formats", path, err)
		}
	})
}

func TestReadCommandsPrintOnlyJSON(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newSagaFixture(t)
	out, err := run(t, d.argv("pause", "checkout", "1", "--reason", "test")...)
	if err != nil {
		t.Fatal(err)
	}
	plan := strings.TrimSuffix(strings.Fields(out)[1], ":")
	if _, err := run(t, d.argv("cancel-plan", plan, "--reason", "test")...); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"status", "status --fail-on warning", "check", "epoch", "grants --role app", "projection list", "command list", "event list", "event types", "worker list",
		"deadletter list", "deadletter groups", "deadletter status", "deadletter plans",
		"saga list checkout", "saga why checkout 1", "saga history checkout 1", "saga plans", "saga plans --wait " + plan,
	} {
		out, err := run(t, append(strings.Fields(line), "-o", "json", "--database", d.url)...)
		var value any
		if code := exitCode(err); code != 0 && code != exitProblem || json.Unmarshal([]byte(out), &value) != nil || value == nil {
			t.Errorf("%s: got %v, want only JSON:\n%s", line, err, out)
		}
	}
}

func TestVersionFlagPrintsTheVersion(t *testing.T) {
	t.Parallel()
	want, _ := run(t, "version")
	if got, err := run(t, "--version"); err != nil || got != want || !strings.HasPrefix(got, "daybook ") {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
