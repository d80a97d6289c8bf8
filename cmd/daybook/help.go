package main

import (
	"cmp"
	"io"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// setUpHelp sets the help of the root command. Call it after all commands have been added.
func setUpHelp(root *cobra.Command) {
	root.Short = "Inspect and operate a Daybook event store"
	root.Long = root.Short + `.

Select the database with --database or DAYBOOK_DATABASE_URL. Only dev works
without either. Every read command takes -o json.

For shards, list NAME=URL for each in DAYBOOK_SHARD_URLS, separated by spaces.
Status, console and tenant cover all shards. Other commands need --shard, or
--tenant where they have it.`
	root.Example = examples("dev -- go run .", "status", "saga why checkout 812", "deadletter groups")
	groupCommands(root, "Develop", "dev", "reset")
	groupCommands(root, "Inspect", "status", "console", "search", "worker", "event", "stream", "tail", "trace", "check")
	groupCommands(root, "Operate", "tenant", "projection", "saga", "command", "schedule", "deadletter", "tags", "retire")
	groupCommands(root, "Protect personal data", "forget", "erasure", "keys")
	groupCommands(root, "Move events", "export", "import")
	groupCommands(root, "Set up", "migrate", "grants", "epoch", "plan")
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 100 "))
	usage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		watchRepeats(cmd) // cobra adds --help and --version only when a command runs
		return usage(cmd)
	})
	root.Version = readBuildVersion().String()
	root.SetVersionTemplate("{{.Version}}\n")
	root.SetFlagErrorFunc(explainFlagError)
	for _, cmd := range root.Commands() {
		cmd.SuggestionsMinimumDistance = 2
	}
}

// groupCommands lists the named subcommands under a heading in their parent's help.
func groupCommands(parent *cobra.Command, heading string, names ...string) {
	parent.AddGroup(&cobra.Group{ID: heading, Title: heading + ":"})
	for _, cmd := range parent.Commands() {
		if slices.Contains(names, cmd.Name()) {
			cmd.GroupID = heading
		}
	}
}

// showHelp is the RunE of a command group. Without a RunE, cobra would not validate the group's arguments.
func showHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// listingCommand returns the command group of a noun. The noun alone, or its plural, does the same as "list".
func listingCommand(s *settings, noun, short string, list func(*settings) *cobra.Command, others ...*cobra.Command) *cobra.Command {
	cmd := list(s)
	cmd.Use, cmd.Aliases, cmd.Short, cmd.Args = noun, []string{noun + "s"}, short, rejectUnknownCommand
	cmd.AddCommand(append(others, list(s))...)
	return cmd
}

// examples formats command lines for the help, and puts the program's name before each.
func examples(lines ...string) string { return "  daybook " + strings.Join(lines, "\n  daybook ") }

func withHelp(cmd *cobra.Command, long string, lines ...string) *cobra.Command {
	cmd.Long, cmd.Example = long, examples(lines...)
	return cmd
}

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
				return printLine(out, v)
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}
