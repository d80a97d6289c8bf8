package main

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// singleValue counts how often a flag is given that takes one value.
type singleValue struct {
	pflag.Value
	given int
}

// Set implements [pflag.Value].
func (v *singleValue) Set(text string) error {
	v.given++
	return v.Value.Set(text)
}

// watchRepeats prepares the flags of cmd and its subcommands for [rejectConflicts]. It leaves out the flags that are
// lists. A singleValue also hides the method IsBoolFlag, for which pflag's help adds [=true|false] to a switch.
func watchRepeats(cmd *cobra.Command) {
	watch := func(f *pflag.Flag) {
		switch f.Value.(type) {
		case *singleValue, pflag.SliceValue:
			return
		}
		if f.Value.Type() == "func" { // each value is passed to the function
			return
		}
		f.Value = &singleValue{Value: f.Value}
		if f.DefValue == "0s" { // pflag no longer knows this zero, and would show it as a default
			f.DefValue = "0"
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

// rejectConflicts rejects a command line of which a part would be ignored: a repeated flag, or flags that exclude each
// other.
func rejectConflicts(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if v, ok := f.Value.(*singleValue); ok && v.given > 1 {
			err = fmt.Errorf("--%s is given more than once: give it once, and repeat the command for another value", f.Name)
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
