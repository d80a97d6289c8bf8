package main

import (
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/overview"
)

// hintStart matches the start of a command that names no shard yet.
var hintStart = regexp.MustCompile("(^|`)daybook (tenant list|[a-z])")

// hint adds the selected shard to a command line, or to the commands in backquotes in a text. Do not pass users' data.
func (s *settings) hint(text string) string {
	return hintStart.ReplaceAllStringFunc(text, func(start string) string {
		if strings.HasSuffix(start, "tenant list") { // it is suggested to find a tenant on any shard
			return start
		}
		return overview.OnShard(s.shard, start)
	})
}

// addShardToErrors applies [settings.hint] to the errors of cmd and of its subcommands.
func (s *settings) addShardToErrors(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		s.addShardToErrors(sub)
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			err := run(cmd, args)
			if err == nil || s.shard == "" {
				return err
			}
			return &rewordedError{s.hint(err.Error()), err}
		}
	}
}

// rewordedError gives an error another text.
type rewordedError struct {
	text string
	err  error
}

func (e *rewordedError) Error() string { return e.text }

func (e *rewordedError) Unwrap() error { return e.err }
