package pgserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

// Upgrade stops s, and starts a server of the installation bin on a copy that pg_upgrade makes of its data. The new
// server has its own port and the password of s.
func (s *Server) Upgrade(ctx context.Context, bin Binaries) (*Server, error) {
	upgraded, err := startAs(ctx, s.as, Options{Binaries: bin})
	if err != nil {
		return nil, fmt.Errorf("pgserver: upgrade: %w", err)
	}
	if err := upgraded.upgradeFrom(ctx, s); err != nil {
		return nil, errors.Join(fmt.Errorf("pgserver: upgrade: %w", err), upgraded.Close())
	}
	return upgraded, nil
}

func (s *Server) upgradeFrom(ctx context.Context, old *Server) error {
	if err := errors.Join(old.stop(stopFast), s.stop(stopFast), os.RemoveAll(s.data())); err != nil {
		return err
	}
	// pg_upgrade uses one password for both clusters, and needs the same setting of checksums in them.
	s.password = old.password
	if err := initdb(ctx, s.bin, s.as, s.data(), s.password, false); err != nil {
		return err
	}
	commands := [][]string{
		{"pg_checksums", "--disable", "--no-sync", s.data()},
		{"pg_upgrade", "--old-bindir", old.bin.Dir, "--old-datadir", old.data(), "--new-datadir", s.data(), "--username", superuser, "--no-sync"},
	}
	if old.bin.Major >= 18 || s.bin.Major < 18 { // initdb enables checksums from version 18 on
		commands = commands[1:]
	}
	for _, args := range commands {
		cmd := exec.CommandContext(ctx, s.bin.path(args[0]), args[1:]...)
		s.as.detach(cmd)
		cmd.Dir = s.dir
		cmd.Env = append(cleanEnv(s.dir), "PGPASSWORD="+s.password)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", args[0], err, tail(out))
		}
	}
	return s.Restart(ctx)
}
