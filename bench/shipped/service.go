// Package shipped runs a build of the reference ledger as its README says, with all defaults, and calls its HTTP API.
package shipped

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
)

// Service is the processes "ledger work" and "ledger serve" on one database.
type Service struct {
	processes []*exec.Cmd
	url       string
	client    *http.Client
	balances  [accounts]atomic.Int64 // according to the confirmed entries
}

// Start runs program on an empty database, and opens the accounts.
func Start(ctx context.Context, program, databaseURL string) (*Service, error) {
	s := &Service{client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: Callers}}}
	_, err := s.start(ctx, program, databaseURL, "work")
	if err == nil {
		s.url, err = s.start(ctx, program, databaseURL, "serve", "--listen", "127.0.0.1:0")
	}
	if err == nil {
		s.url = strings.TrimPrefix(s.url, "serving ")
		err = s.openAccounts(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.Stop())
	}
	return s, nil
}

// start returns the line that a subcommand prints when it is ready.
func (s *Service) start(ctx context.Context, program, databaseURL string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "DAYBOOK_DATABASE_URL="+databaseURL)
	cmd.Stderr = new(strings.Builder)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	s.processes = append(s.processes, cmd)
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("start ledger %s: %w", args[0], err)
	}
	return strings.TrimSpace(line), nil
}

// Stop ends the processes. Its error has the log of any that failed.
func (s *Service) Stop() (failed error) {
	s.client.CloseIdleConnections()
	for _, cmd := range s.processes {
		if err := errors.Join(cmd.Process.Signal(os.Interrupt), cmd.Wait()); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w: %s", cmd, err, cmd.Stderr))
		}
	}
	return failed
}
