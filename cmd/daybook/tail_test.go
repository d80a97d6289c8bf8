package main

import (
	"context"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTailHintsAtAFilterWithoutMatches(t *testing.T) {
	testscale.Long(t)
	database := storeWithEvents(t, "812", "hello")
	for args, hints := range map[string]int{
		"--type order.notd -o json":           1,
		"--type order.notd --after 0":         1,
		"--category orders -n 0":              1,
		"--category order -f=false --after 3": 1,
		"--category order -f=false":           0,
		"--category order -f=false -n 0":      0,
		"--after 3 -f=false":                  0,
	} {
		ctx, cancel := context.WithCancel(t.Context())
		var out strings.Builder
		errOut := &interruptingWriter{cancel: cancel}
		cmd := rootCommand(&settings{out: &out, errOut: errOut})
		cmd.SetArgs(append(strings.Fields("tail "+args), database))
		err := cmd.ExecuteContext(ctx)
		if unknown := !strings.Contains(args, "-f=false"); (exitCode(err) == exitRefused) != unknown || !unknown && err != nil {
			t.Errorf("%s: got %v, want exit code 2 only for an unknown name", args, err)
		}
		if strings.Count(errOut.text, "Check the spelling")+strings.Count(errOut.text, "Warning: no ") != hints || hints > 0 && out.Len() > 0 {
			t.Errorf("%s: stdout %q, stderr %q, want %d hints", args, out.String(), errOut.text, hints)
		}
	}
}
