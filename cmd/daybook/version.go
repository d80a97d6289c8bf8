package main

import (
	"cmp"
	"io"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"
)

type buildVersion struct {
	Version  string `json:"version"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func versionCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this program",
		Long:    "Prints the Daybook version, the Go version and the platform. It needs no database.\n\"daybook status\" shows the version of a store's schema.",
		Example: "  daybook version -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			v := buildVersion{"(devel)", runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
			if info, ok := debug.ReadBuildInfo(); ok {
				v.Version = cmp.Or(info.Main.Version, v.Version)
			}
			return printResult(s, v, nil, func(out io.Writer, v buildVersion, _ time.Time) error {
				_, err := printf(out, "daybook %s %s %s\n", v.Version, v.Go, v.Platform)
				return err
			})
		},
	}
	s.outputFlag(cmd)
	return cmd
}
