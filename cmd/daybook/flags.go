package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// overridable lists the text flags that select nothing. Their last value counts, so that a call can override an alias.
var overridable = []string{"database", "schema", "reason", "actor"}

// singleValue is the value of a flag that takes one value.
type singleValue struct {
	pflag.Value
	given, replaced bool
}

// Set implements [pflag.Value].
func (v *singleValue) Set(text string) error {
	before := v.String()
	err := v.Value.Set(text)
	v.replaced = v.replaced || v.given && v.String() != before
	v.given = true
	return err
}

// watchRepeats prepares the flags of cmd and its subcommands for [rejectConflicts].
func watchRepeats(cmd *cobra.Command) {
	if cmd.Name() == "plan" { // its flags are quantities, and select nothing
		return
	}
	watch := func(f *pflag.Flag) {
		_, watched := f.Value.(*singleValue)
		selects := f.Value.Type() == "string" && !slices.Contains(overridable, f.Name) || f.Name == "version"
		if selects && !watched {
			f.Value = &singleValue{Value: f.Value}
		}
	}
	cmd.Flags().VisitAll(watch)
	cmd.PersistentFlags().VisitAll(watch)
	for _, sub := range cmd.Commands() {
		watchRepeats(sub)
	}
}

// excludesKey is the annotation of a flag that holds a remedy, followed by the flags that it excludes.
const excludesKey = "excludes"

// exclude makes [rejectConflicts] refuse the flag together with any of the others.
func exclude(cmd *cobra.Command, flag string, others []string, remedy string) {
	cmd.Flags().Lookup(flag).Annotations = map[string][]string{excludesKey: append([]string{remedy}, others...)}
}

// onceKey is the annotation of a flag that is refused with several values.
const onceKey = "once"

// refuseRepeats makes [rejectConflicts] refuse several values of the flags. Other flags only get a warning, because
// scripts for earlier releases may rely on their last value.
func refuseRepeats(cmd *cobra.Command, flags ...string) {
	for _, flag := range flags {
		cmd.Flags().Lookup(flag).Annotations = map[string][]string{onceKey: {}}
	}
}

// rejectConflicts rejects or reports a command line of which a part would be ignored: a flag with several values, or
// flags that exclude each other.
func rejectConflicts(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if v, ok := f.Value.(*singleValue); ok && v.replaced {
			repeated := fmt.Errorf("--%s is given more than once, but takes one value: run the command once for each", f.Name)
			if _, refused := f.Annotations[onceKey]; refused {
				err = repeated
			} else {
				printf(cmd.ErrOrStderr(), "warning: %v; only %q is used now\n", repeated, v.String())
			}
		}
		if note := f.Annotations[excludesKey]; note != nil {
			for _, other := range note[1:] {
				if cmd.Flags().Changed(other) {
					err = fmt.Errorf("--%s cannot be combined with --%s: %s", f.Name, other, note[0])
				}
			}
		}
	})
	return err
}
