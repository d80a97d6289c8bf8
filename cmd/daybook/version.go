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

func readBuildVersion() buildVersion {
	v := buildVersion{"(devel)", runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
	if info, ok := debug.ReadBuildInfo(); ok {
		v.Version = cmp.Or(info.Main.Version, v.Version)
	}
	return v
}

// String returns the output of version and --version.
func (v buildVersion) String() string { return "daybook " + v.Version + " " + v.Go + " " + v.Platform }

func versionCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this program",
		Long:    "Print the Daybook version, the Go version and the platform. It needs no database.\n\"daybook status\" shows the version of a store's schema.",
		Example: "  daybook version -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return printResult(s, readBuildVersion(), nil, func(out io.Writer, v buildVersion, _ time.Time) error {
				_, err := printLine(out, v)
				return err
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}
