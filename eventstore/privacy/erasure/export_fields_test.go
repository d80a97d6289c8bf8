package erasure

import (
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
)

// This test is not parallel, because it replaces the default logger.
func TestImportNamesUnknownFields(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	whole, err := json.Marshal(Request{Tenant: "acme", Subject: "ann", Stream: "order-1", DeleteTenant: true, Moved: true})
	if err != nil {
		t.Fatal(err)
	}
	const misspelt = `{"Subject": "bob", "streams": "order-of-bob"}` + "\n"
	read := 0
	err = readRequests(strings.NewReader(string(whole)+"\n"+misspelt+misspelt), func(Request) error { read++; return nil })
	got := log.String()
	if err != nil || read != 3 || strings.Count(got, "\n") != 1 || !strings.Contains(got, "line=2 field=streams") || strings.Contains(got, "bob") {
		t.Errorf("read %d requests with the error %v and the log %q, want 3 and one warning without values", read, err, got)
	}
}
