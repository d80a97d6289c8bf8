package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
)

func (d *dev) integrationCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "integration [-- ARGS]",
		Short: "Run the tests with real brokers, PgBouncer, a standby, Chromium and Prometheus; ARGS go to go test",
		Long: `Run the tests with real brokers, PgBouncer, a standby server, Chromium and Prometheus.
ARGS go to go test. Package paths are relative to the directory integration:

  go run ./cmd/dev integration -- -v ./jetstream

RabbitMQ, Redis, PgBouncer, Chromium, Prometheus, Patroni and etcd must be installed
(on Debian, apt-get install rabbitmq-server redis-server pgbouncer chromium prometheus
patroni python3-etcd etcd-server procps). The tests
start their own, on 127.0.0.1, and need no running service. RabbitMQ 4, DuckDB,
rclone and SeaweedFS come from conda-forge. ".ci/run install" installs them all.

The database is chosen as for "dev test". Pass -race to use the race detector.
Tests run at 10 % of their full size; FULL=1 runs them at full size. With -short,
every test runs, but the drill and the broker tortures use a fixed sample.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return d.integration(cmd.Context(), args)
		},
	}
}

func (d *dev) integration(ctx context.Context, args []string) error {
	return d.withTestServer(ctx, func(env []string) error {
		env, args := withFastBuild(env, args)
		return d.executeTests(ctx, "integration", env, integrationArgs(args))
	})
}

// integrationArgs returns the go test command line. Only two packages run at once, because each starts many processes
// and measures lag.
func integrationArgs(args []string) []string {
	argv := append([]string{"go", "test", "-p=2", "-count=1", "-timeout=" + packageTimeout}, args...)
	for _, a := range args {
		if strings.HasPrefix(a, "./") || a == "." {
			return argv
		}
	}
	return append(argv, "./...")
}
