package main

import (
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// printResult prints the result of a successful call as JSON or as text, and returns the error of a failed one.
func printResult[T any](s *settings, result T, err error, text func(io.Writer, T, time.Time) error) error {
	switch {
	case err != nil:
		return err
	case s.json:
		return printJSON(s.out, result)
	}
	return text(s.out, result, time.Now())
}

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
