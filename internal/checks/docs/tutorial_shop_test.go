package docs

import (
	"bytes"
	"go/format"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// shop is the reader's module.
type shop struct {
	dir      string
	database string
	address  string // replaces shopAddress
	env      []string
	token    string // the variable TOKEN
}

// newShop creates the module in a workspace with this repository, so that the two share their compiled packages. It
// builds the CLI in the repository, because `go tool` ignores GOFLAGS and would compile every package again.
func newShop(t *testing.T) *shop {
	t.Helper()
	download := exec.CommandContext(t.Context(), "go", "mod", "download") // a workspace reads the go.mod of every requirement
	if out, err := download.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", download, err, out)
	}
	s := &shop{dir: t.TempDir(), database: pgtest.URL(pgtest.Empty(t)), address: freeAddress(t)}
	s.env = append(os.Environ(), "GOWORK="+filepath.Join(s.dir, "go.work"), "GOPROXY=off", "REPOSITORY="+root(t), "DATABASE="+s.database,
		"CLI="+filepath.Join(t.TempDir(), "daybook"), "DAYBOOK_DATABASE_URL=", "DAYBOOK_SERVER_DIR="+t.TempDir())
	const script = `GOWORK=off go build -C "$REPOSITORY" -buildvcs=false -o "$CLI" ./cmd/daybook &&
		go mod init example.com/shop &&
		go work init . "$REPOSITORY"`
	if _, stderr, err := s.run(t, script); err != nil {
		t.Fatalf("create the module: %v\n%s", err, stderr)
	}
	return s
}

const shopAddress = "127.0.0.1:8080"

func freeAddress(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	livetest.Check(t, err)
	defer listener.Close()
	return listener.Addr().String()
}

// edit saves the step's file, or applies its change. The result must be formatted.
func (s *shop) edit(t *testing.T, step tutorialStep) {
	t.Helper()
	path := filepath.Join(s.dir, step.file)
	text := []byte(strings.ReplaceAll(step.text, shopAddress, s.address))
	if step.lang == "diff" {
		old, err := os.ReadFile(path)
		livetest.Check(t, err)
		before, after := sidesOfDiff(step.text)
		if n := bytes.Count(old, before); n != 1 {
			t.Fatalf("%s: the change fits %d places in %s, want 1", step.where, n, step.file)
		}
		text = bytes.Replace(old, before, after, 1)
	}
	formatted, err := format.Source(text)
	if err != nil || !bytes.Equal(formatted, text) {
		t.Errorf("%s: %s is not formatted: %v\n%s", step.where, step.file, err, formatted)
	}
	livetest.Check(t, os.WriteFile(path, text, 0o600))
}

func sidesOfDiff(diff string) (before, after []byte) {
	for l := range strings.Lines(diff) {
		if l[0] != '+' {
			before = append(before, l[1:]...)
		}
		if l[0] != '-' {
			after = append(after, l[1:]...)
		}
	}
	return before, after
}

// notRun lists the commands that newShop and the test's database replace. TestQuickstartTidy covers the downloads.
var notRun = []string{
	"mkdir shop && cd shop",
	"go mod init example.com/shop",
	"go get github.com/daybook-go/daybook",
	"go get -tool github.com/daybook-go/daybook/cmd/daybook",
	"go mod tidy",
	"go tool daybook dev stop",
}

// runScript runs the step's commands, and returns their standard output. A command must fail if its comment says so, and
// succeed otherwise.
func (s *shop) runScript(t *testing.T, step tutorialStep) string {
	t.Helper()
	var output strings.Builder
	for l := range strings.Lines(step.text) {
		command, fails := strings.CutSuffix(strings.TrimSpace(l), " # fails")
		program, develops := strings.CutPrefix(command, "go tool daybook dev -- ")
		switch {
		case slices.Contains(notRun, command):
			continue
		case command == "export DAYBOOK_DATABASE_URL=$(go tool daybook dev url)":
			s.env = append(s.env, "DAYBOOK_DATABASE_URL="+s.database)
			continue
		case command == "./shop serve":
			s.serve(t, command)
			continue
		case strings.HasPrefix(command, "TOKEN=$(curl "):
			header, answer := s.request(t, command)
			s.token = header.Get("Consistency-Token")
			output.WriteString(answer)
			continue
		case strings.Contains(command, "$TOKEN"): // sent once, with patience for a slow machine
			_, answer := s.request(t, command+" -H 'Prefer: wait=30'")
			return output.String() + answer
		case strings.HasPrefix(command, "curl "):
			return s.curl(t, step, command)
		case develops:
			command = `"$CLI" dev --database "$DATABASE" --listen 127.0.0.1:0 -- ` + program
		case strings.HasPrefix(command, "go tool daybook "):
			command = `"$CLI"` + strings.TrimPrefix(command, "go tool daybook")
		case command == "go test":
			command += " -vet=off" // vet would analyse all dependencies first
		}
		stdout, stderr, err := s.run(t, command)
		if (err != nil) != fails {
			t.Fatalf("%s: %s: got the error %v, want one: %v\n%s%s", step.where, command, err, fails, stdout, stderr)
		}
		output.WriteString(stdout)
	}
	return output.String()
}

// serve runs the command until the test ends, and then expects a clean stop after Ctrl-C.
func (s *shop) serve(t *testing.T, command string) {
	t.Helper()
	cmd := s.command(t, "exec "+command)
	cmd.Stderr = t.Output()
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = time.Minute
	livetest.Check(t, cmd.Start())
	t.Cleanup(func() {
		if err := cmd.Wait(); !cmd.ProcessState.Success() {
			t.Errorf("%s: %v", command, err)
		}
	})
}

// curl repeats the request until the answer is the page's, because the server starts and rebuilds in the background.
func (s *shop) curl(t *testing.T, step tutorialStep, command string) string {
	t.Helper()
	var answer string
	livetest.Eventually(t, step.where+": the answer that the page shows", func() bool {
		_, answer = s.request(t, command)
		return step.shows(answer)
	}, func() string { return answer })
	return answer
}

// curlArgument matches a quoted argument, and the flag that takes it.
var curlArgument = regexp.MustCompile(`(-H|-w|--json)? ('[^']*'|"[^"]*")`)

// request sends the request of a curl command. It returns the header and body of the response, or the text of the error.
func (s *shop) request(t *testing.T, command string) (http.Header, string) {
	t.Helper()
	var url, data string
	method := http.MethodGet
	header := http.Header{}
	for _, match := range curlArgument.FindAllStringSubmatch(command, -1) {
		argument := strings.NewReplacer(shopAddress, s.address, "$TOKEN", s.token).Replace(strings.Trim(match[2], `'"`))
		switch match[1] {
		case "":
			url = argument
		case "-H":
			name, value, _ := strings.Cut(argument, ": ")
			header.Set(name, value)
		case "--json":
			method = http.MethodPost
			data = argument
			header.Set("Content-Type", "application/json")
		}
	}
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(data))
	livetest.Check(t, err)
	r.Header = header
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(r)
	if err != nil {
		return nil, err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err.Error()
	}
	return response.Header, string(body)
}

func (s *shop) run(t *testing.T, command string) (stdout, stderr string, err error) {
	t.Helper()
	var log strings.Builder
	cmd := s.command(t, command)
	cmd.Stderr = &log
	start := time.Now()
	out, err := cmd.Output()
	t.Logf("%.1f s: %s", time.Since(start).Seconds(), command)
	return string(out), log.String(), err
}

func (s *shop) command(t *testing.T, command string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "sh", "-c", command)
	cmd.Dir = s.dir
	cmd.Env = s.env
	return cmd
}
