package main

import (
	"context"
	"strings"
	"testing"
)

func TestInterruptedDemoExitsWithZero(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out strings.Builder
	if code := run(ctx, []string{"demo"}, &out, &out); code != 0 || out.Len() > 0 {
		t.Errorf("got exit code %d and output %q, want 0 and none", code, out.String())
	}
}
