package main

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// addOutputFlag adds -o and its alias --json to a command. Both set s.json, which printResult reads.
func (s *settings) addOutputFlag(cmd *cobra.Command) { s.addOutputFlagTo(cmd.Flags()) }

func (s *settings) addOutputFlagTo(flags *pflag.FlagSet) {
	flags.VarP((*outputFormat)(&s.json), "output", "o", "output format: text or json")
	flags.BoolVar(&s.json, "json", false, "same as -o json")
}

// outputFormat is the value of -o. It is true for JSON.
type outputFormat bool

func (*outputFormat) Type() string { return "FORMAT" }

func (f *outputFormat) String() string {
	if *f {
		return "json"
	}
	return "text"
}

func (f *outputFormat) Set(value string) error {
	if value = strings.ToLower(value); value != "json" && value != "text" {
		return errors.New("use text or json")
	}
	*f = value == "json"
	return nil
}
