package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestEveryRepeatedFlagIsRefused(t *testing.T) {
	t.Parallel()
	lists := []string{
		"event --category", "event --type", "event list --category", "event list --type", "projection verify --repair",
		"status --fail-on", "tail --category", "tail --type",
	}
	eachCommand(rootCommand(&settings{}), func(path string, cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			value := "1"
			switch {
			case f.Value.Type() == "duration":
				value = "1s"
			case f.Name == "output":
				value = "json"
			case f.Name == "fail-on":
				value = "warning"
			}
			fresh, _, err := rootCommand(&settings{}).Find(strings.Fields(path))
			livetest.Check(t, err)
			livetest.Check(t, fresh.ParseFlags([]string{"--" + f.Name + "=" + value, "--" + f.Name + "=" + value}))
			err = rejectConflicts(fresh)
			isList := f.Name == "shard-url" || f.Name == "accept" || slices.Contains(lists, path+" --"+f.Name)
			if refused := strings.Contains(fmt.Sprint(err), "--"+f.Name+" is given more than once"); refused == isList {
				t.Errorf("%s --%s twice: got %v", path, f.Name, err)
			}
		})
	})
	wantRun(t, "--database hunter2 status --database hunter2", 1, "--database is given more than once", "!hunter2")
}
