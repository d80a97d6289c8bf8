package pgserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
)

// Standby starts an asynchronous streaming standby from a base backup of s. It has its own port and the password of s, and
// is promoted with pg_promote(). opts.Settings may hold a recovery target; opts.Binaries is ignored.
func (s *Server) Standby(ctx context.Context, opts Options) (*Server, error) {
	opts.Binaries = s.bin
	standby, err := startAs(ctx, s.as, opts)
	if err != nil {
		return nil, fmt.Errorf("pgserver: standby: %w", err)
	}
	if err := standby.cloneFrom(ctx, s); err != nil {
		return nil, errors.Join(fmt.Errorf("pgserver: standby: %w", err), standby.Close())
	}
	return standby, nil
}

// cloneFrom replaces the data of s with a base backup of primary and starts s again.
func (s *Server) cloneFrom(ctx context.Context, primary *Server) error {
	if err := s.stop(stopFast); err != nil {
		return err
	}
	if err := os.RemoveAll(s.data()); err != nil {
		return err
	}
	s.password = primary.password
	cmd := exec.CommandContext(ctx, s.bin.path("pg_basebackup"), "--pgdata", s.data(), "--write-recovery-conf", "--checkpoint=fast",
		"--no-sync", "--no-password", "--host=127.0.0.1", "--port", strconv.Itoa(primary.port), "--username", superuser)
	s.as.detach(cmd)
	cmd.Dir, cmd.Env = s.dir, append(cleanEnv(s.dir), "PGPASSWORD="+s.password)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("pg_basebackup: %w: %s", err, tail(out))
	}
	return s.Restart(ctx)
}
