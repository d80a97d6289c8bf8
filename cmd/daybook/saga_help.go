package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// These paragraphs end the help of the saga commands that read instances, and of those that change them.
const (
	sagaReadHelp   = "\n\nExit codes: 0 done, 1 failed, 2 not found."
	sagaActionHelp = `

Name instances by key, or select them with --all-stuck, --reason-is or --state.
More than one needs confirmation. The command stores a plan, which the
application's workers run. An instance that refuses the action stays unchanged.

Exit codes: 0 done, 1 failed, 2 refused or nothing selected. With --wait: 3 the
plan was cancelled or an instance refused, 130 the wait was interrupted.`
)

// helpHint returns the pointer to the help that ends a usage error.
func helpHint(cmd *cobra.Command) string { return fmt.Sprintf("see `%s --help`", cmd.CommandPath()) }

// explainFlagError adds a pointer to the help to a flag error. For an unknown flag it also suggests similar ones.
func explainFlagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) {
		return fmt.Errorf("%w; %s", err, helpHint(cmd))
	}
	name := unknown.GetSpecifiedName()
	var similar []string
	minDistance := 2
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		d := editDistance(name, f.Name)
		if strings.HasPrefix(f.Name, name) {
			d = 1
		}
		switch {
		case f.Hidden || len(name) < 2 || d > minDistance:
		case d < minDistance:
			similar, minDistance = nil, d
			fallthrough
		default:
			similar = append(similar, "--"+f.Name)
		}
	})
	if len(similar) > 0 {
		return fmt.Errorf("%w; did you mean %s? %s", err, strings.Join(similar, " or "), helpHint(cmd))
	}
	return fmt.Errorf("%w; %s", err, helpHint(cmd))
}

// editDistance returns the Levenshtein distance between a and b, in bytes.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			above := row[j+1]
			substitution := diagonal
			if a[i] != b[j] {
				substitution++
			}
			row[j+1] = min(substitution, row[j]+1, above+1)
			diagonal = above
		}
	}
	return row[len(b)]
}

// namedArgs validates arguments against a usage such as "SAGA KEY". Brackets mark an optional argument, and "[KEY…]"
// allows any number. Empty arguments are rejected.
func namedArgs(names string) cobra.PositionalArgs {
	want := strings.Fields(names)
	return func(cmd *cobra.Command, args []string) error {
		variadic := slices.ContainsFunc(want, func(w string) bool { return strings.HasSuffix(w, "…]") })
		required := slices.IndexFunc(want, func(w string) bool { return strings.HasPrefix(w, "[") })
		if required < 0 {
			required = len(want)
		}
		switch {
		case len(args) < required:
			return fmt.Errorf("%s is missing: %s takes %s; %s", want[len(args)], cmd.CommandPath(), names, helpHint(cmd))
		case !variadic && len(args) > len(want):
			return fmt.Errorf("unexpected argument %q: %s takes %s; %s", sanitize(args[len(want)], 100), cmd.CommandPath(), names, helpHint(cmd))
		}
		for n, arg := range args {
			if arg == "" {
				return fmt.Errorf("%s is empty; %s", strings.Trim(want[min(n, len(want)-1)], "[]…"), helpHint(cmd))
			}
		}
		return nil
	}
}

// rejectUnknownCommand rejects any argument of a command group, and suggests similar subcommands.
func rejectUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	text := fmt.Sprintf("unknown command %q for %q", sanitize(args[0], 100), cmd.CommandPath())
	if similar := cmd.SuggestionsFor(args[0]); len(similar) > 0 {
		return fmt.Errorf("%s; did you mean %s? %s", text, strings.Join(similar, " or "), helpHint(cmd))
	}
	return fmt.Errorf("%s; %s", text, helpHint(cmd))
}
