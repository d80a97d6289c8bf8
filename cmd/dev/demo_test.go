package main

import (
	"context"
	"strings"
	"testing"
)

func TestInterruptingTheDemoIsNoError(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out strings.Builder
	if code := run(ctx, []string{"demo"}, &out, &out); code != 0 || out.Len() > 0 {
		t.Errorf("exit code %d, output %q", code, out.String())
	}
}
