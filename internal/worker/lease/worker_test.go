package lease

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/worker/registry"
)

func TestRebuildLogsItsVersionNumber(t *testing.T) {
	t.Parallel()
	for version, want := range map[int]string{2: "version=2 from=", -2: "version=2 shadow=true from="} {
		var out strings.Builder
		w := NewWorker(Spec{Ref: registry.Ref{Name: "orders", Version: version}}, Config{Logger: slog.New(slog.NewTextHandler(&out, nil))})
		if w.SetState(Running, ""); !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want %q", &out, want)
		}
	}
}
