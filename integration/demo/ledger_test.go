//go:build unix

package demo

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

// startLedger runs a command of the ledger until it has printed ready. The first group of ready is its address.
func startLedger(t *testing.T, database, ready string, args ...string) *process {
	t.Helper()
	p := &process{cmd: exec.Command(filepath.Join(binDir, "ledger"), args...)}
	p.cmd.Env = append(os.Environ(), pgserver.RunVariable+"="+database)
	dir, pattern := t.TempDir(), regexp.MustCompile(ready)
	brokertest.ServeCommand(t, dir, "", func() *exec.Cmd { return p.cmd }, func(context.Context, string) error {
		output, err := os.ReadFile(filepath.Join(dir, "broker.log"))
		match := pattern.FindStringSubmatch(string(output))
		if match == nil {
			return errors.Join(err, errors.New("the ledger is not ready"))
		}
		p.address, p.url = match[1], "http://"+match[1]
		return nil
	})
	return p
}

func TestLedgerShowsABalanceChanging(t *testing.T) {
	if out, err := exec.Command("go", "build", "-C", root, "-buildvcs=false", "-o", binDir, "./examples/ledger").CombinedOutput(); err != nil {
		t.Fatalf("build the ledger: %v\n%s", err, out)
	}
	database := postgrestest.URL(postgrestest.New(t))
	serve := func(address string) *process {
		return startLedger(t, database, `serving http://(\S+)\n`, "serve", "--listen", address)
	}
	startLedger(t, database, `(working)`, "work")
	pages, api := serve("127.0.0.1:0"), serve("127.0.0.1:0")
	post := func(cash int) {
		body := fmt.Sprintf(`{"date": "2025-01-31", "description": "Cash", "postings": [
			{"account": "assets:cash", "amount": "%d.00", "commodity": "EUR"},
			{"account": "income:sales", "amount": "%d.00", "commodity": "EUR"}]}`, cash, -cash)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, api.url+"/entries", strings.NewReader(body))
		check(t, err)
		request.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {fmt.Sprint("cash", cash)}}
		response, err := http.DefaultClient.Do(request)
		check(t, err)
		if response.Body.Close(); response.StatusCode != http.StatusCreated {
			t.Fatalf("posting %d: status %d", cash, response.StatusCode)
		}
	}

	b := startBrowser(t, pages.url)
	b.open("/live")
	b.see("output", "^0 EUR$")
	post(4)
	b.see("output", `^4\.00 EUR$`)
	post(3)
	b.see("output", `^7\.00 EUR$`)
	if problems := b.problems(); problems != "" {
		t.Errorf("the page logged:\n%s", problems)
	}

	// The page resumes on a new process, without a change and with one.
	for _, change := range []func(){func() {}, func() { post(-7) }} {
		check(t, pages.stop(os.Interrupt))
		b.see("[role=status]", "Reconnecting")
		change()
		pages = serve(pages.address)
		b.see("[role=status]", "^Live$")
	}
	b.see("output", "^0 EUR$")
}
