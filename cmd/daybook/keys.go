package main

import (
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore/privacy"
)

func keysCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keys",
		Short: "Create and rotate the keyset that protects personal data",
		Long: `Create and rotate the local keyset that protects personal data.

To rotate: run "keys add", copy the file to every process, then run "keys
rotate".`,
		Example: examples(`keys add keyset.json`, `keys rotate keyset.json`),
		Args:    rejectUnknownCommand, RunE: showHelp,
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "add FILE",
		Short: "Create a keyset file, or add a new primary key to it",
		Long: `Create a keyset file, or add a new primary key to it. Back the file up apart
from the database: personal data cannot be read without it.`,
		Example: examples(`keys add keyset.json`),
		Args:    namedArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			if err := privacy.AddLocalKey(args[0]); err != nil {
				return err
			}
			return printf(s.out, "Added a key to %s. Back it up apart from the database: personal data cannot be read without it.\n", args[0])
		},
	}, &cobra.Command{
		Use:   "rotate FILE",
		Short: "Rewrap the store's keys with a keyset's primary key",
		Long: `Rewrap the store's keys with the primary key of a keyset file. Copy the file to
every process first. Events are not rewritten.`,
		Example: examples(`keys rotate keyset.json`),
		Args:    namedArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.withDatabase(cmd.Context(), func(pool *pgxpool.Pool) error {
				keys, err := privacy.Open(cmd.Context(), pool, privacy.Config{Schema: s.schema, KMS: privacy.LocalKeyset(args[0])})
				if err != nil {
					return err
				}
				defer keys.Close()
				if err = keys.Rotate(cmd.Context()); err == nil {
					err = printLine(s.out, "All keys are rewrapped.")
				}
				return err
			})
		},
	})
	return cmd
}
