//go:build unix

package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	root = "../.."
	// timeout bounds each wait. It is far above the expected times, for loaded machines.
	timeout = 2 * time.Minute
)

var binDir string

func TestMain(m *testing.M) {
	var err error
	if binDir, err = os.MkdirTemp("", "daybook-demo"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(binDir)
	m.Run()
}

var buildDemo = sync.OnceValue(func() error {
	out, err := exec.Command("go", "build", "-C", root, "-buildvcs=false", "-o", binDir, "./examples/demo").CombinedOutput()
	if err != nil {
		return fmt.Errorf("build the demo: %w\n%s", err, out)
	}
	return nil
})

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually repeats try until it returns nil, and reports its last error after the timeout.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(deadline) {
			check(t, err)
			return
		}
	}
}

// process is a running demo. It is killed when the test ends.
type process struct {
	address  string // host:port
	url      string // without a path; the metrics are at /metrics
	console  string // the path of the console, with its token
	database string // connection URL
	schema   string
	cmd      *exec.Cmd
}

// startDemo starts a demo on a free port and a new database.
func startDemo(t *testing.T, args ...string) *process {
	t.Helper()
	return startOn(t, postgrestest.URL(postgrestest.Empty(t)), args...)
}

// join starts another process on the store of p.
func (p *process) join(t *testing.T, args ...string) *process {
	t.Helper()
	return startOn(t, p.database, append(args, "-join", p.schema)...)
}

var banner = regexp.MustCompile(`(?s)Console +(http://(\S+))(/ops/\w+/)\n.*Schema +(\S+)\n`)

func startOn(t *testing.T, database string, args ...string) *process {
	t.Helper()
	check(t, buildDemo())
	p := &process{database: database, cmd: exec.Command(filepath.Join(binDir, "demo"), append([]string{"-port", "0"}, args...)...)}
	p.cmd.Env = append(os.Environ(), pgserver.RunVariable+"="+database)
	dir := t.TempDir()
	brokertest.ServeCommand(t, dir, "", func() *exec.Cmd { return p.cmd }, func(context.Context, string) error {
		output, err := os.ReadFile(filepath.Join(dir, "broker.log"))
		match := banner.FindStringSubmatch(string(output))
		if match == nil {
			return errors.Join(err, errors.New("the demo has not printed its URL"))
		}
		p.url, p.address, p.console, p.schema = match[1], match[2], match[3], match[4]
		return nil
	})
	return p
}

// stop sends a signal and waits for the process to exit. It returns nil for exit code 0.
func (p *process) stop(signal os.Signal) error {
	if err := p.cmd.Process.Signal(signal); err != nil {
		return err
	}
	return p.cmd.Wait()
}
