package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

// helpHint returns the "see --help" advice that ends a usage error.
func helpHint(cmd *cobra.Command) string { return fmt.Sprintf("see `%s --help`", cmd.CommandPath()) }

// explainFlagError appends the help hint to a flag error. For an unknown flag it also suggests similar flags.
func explainFlagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if similar := similarFlags(cmd, unknown.GetSpecifiedName()); len(similar) > 0 {
			return fmt.Errorf("%w; did you mean %s? %s", err, strings.Join(similar, " or "), helpHint(cmd))
		}
	}
	return fmt.Errorf("%w; %s", err, helpHint(cmd))
}

// similarFlags returns the flags of cmd that are closest to name, within two edits. A prefix counts as one edit.
func similarFlags(cmd *cobra.Command, name string) (similar []string) {
	minDistance := 2
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		d := browse.EditDistance(name, f.Name)
		if strings.HasPrefix(f.Name, name) {
			d = 1
		}
		if f.Hidden || len(name) < 2 || d > minDistance {
			return
		}
		if d < minDistance {
			similar, minDistance = nil, d
		}
		similar = append(similar, "--"+f.Name)
	})
	return similar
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

// selectingFlags are the flags that choose what a command works on.
var selectingFlags = []string{
	"category", "child", "code", "consumer", "error", "group", "kind", "module", "outcome", "password-file", "reason-is", "saga", "schema",
	"sequence", "shard", "since", "slot", "state", "step", "stream", "target", "tenant", "topic", "type", "until",
}

// rejectEmptyFlags rejects a selecting flag whose value is empty. A script with an unset variable would otherwise select
// everything, or a default.
func rejectEmptyFlags(cmd *cobra.Command) error {
	if f := cmd.Flag("database"); f.Changed && f.Value.String() == "" {
		return errors.New("--database is empty: write --database " + urlForm)
	}
	for _, name := range selectingFlags {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && (f.Value.String() == "" || f.Value.String() == "[]") {
			return fmt.Errorf("--%s is empty: give it a value, or leave it out", name)
		}
	}
	return nil
}

func parseID(kind, text string) (uuid.UUID, error) {
	id, err := uuid.Parse(text)
	if err != nil {
		return id, fmt.Errorf("%q is not a %s ID: give a UUID such as 0190f5fe-7c00-7a00-8000-000000000000", text, kind)
	}
	return id, nil
}

// paging holds the flags --limit and --after.
type paging struct {
	limit int
	after string
}

func (p *paging) addFlags(cmd *cobra.Command, limitUsage string) {
	cmd.Flags().IntVar(&p.limit, "limit", bulk.DefaultLimit, limitUsage)
	cmd.Flags().StringVar(&p.after, "after", "", "continue from the `CURSOR` that the previous page printed; use the same filters")
}

func (p paging) validate() error {
	if p.limit < 1 {
		return fmt.Errorf("--limit %d: must be at least 1", p.limit)
	}
	return nil
}

// readPages reads pages until it has p.limit items or reaches the end. It returns the items and the next cursor.
func readPages[T any](p paging, read func(after string, limit int) ([]T, string, error)) ([]T, string, error) {
	all := []T{}
	for {
		page, next, err := read(p.after, min(p.limit-len(all), bulk.MaxLimit))
		all, p.after = append(all, page...), next
		if err != nil || next == "" || len(all) >= p.limit {
			return all, next, err
		}
	}
}
