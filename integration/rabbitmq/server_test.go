//go:build unix

package rabbitmq

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

const remedy = "apt-get install --no-install-recommends rabbitmq-server (its service is not needed, and need not run)"

// searchDirs are the directories outside PATH in which package managers install the programs.
var searchDirs = []string{"/usr/lib/rabbitmq/bin", "/usr/sbin", "/usr/local/sbin", "/opt/homebrew/sbin"}

// installation locates the programs of one version.
type installation func(*testing.T) (server, epmd string)

func system(t *testing.T) (server, epmd string) {
	// Debian's wrapper script requires the user rabbitmq, so the test runs the script behind it.
	return brokertest.Installed(t, "/usr/lib/rabbitmq/bin/rabbitmq-server", remedy, searchDirs...), brokertest.Installed(t, "epmd", remedy)
}

// version4 locates RabbitMQ 4 in the conda environment that DAYBOOK_RABBITMQ4 names.
func version4(t *testing.T) (server, epmd string) {
	prefix := cmp.Or(os.Getenv("DAYBOOK_RABBITMQ4"), "/opt/daybook-test/rabbitmq-4")
	server = filepath.Join(prefix, "lib", "rabbitmq", "sbin", "rabbitmq-server")
	if _, err := os.Stat(server); err != nil {
		t.Fatalf("RabbitMQ 4 is not installed (%v): set DAYBOOK_RABBITMQ4 to its conda environment, or run: %s", err,
			safetext.Command("micromamba create -y -p %s -c conda-forge rabbitmq-server=4", prefix))
	}
	return server, filepath.Join(prefix, "bin", "epmd")
}

func serve(t *testing.T, settings string) node {
	t.Helper()
	return installation(system).serve(t, settings)
}

// serve starts a node with all its files in a temporary directory, and a private Erlang port mapper (epmd). The broker,
// the inter-node port and epmd listen only on 127.0.0.1.
func (locate installation) serve(t *testing.T, settings string) node {
	t.Helper()
	program, epmdPath := locate(t)
	dir := t.TempDir()
	port := func() string {
		_, p, err := net.SplitHostPort(brokertest.FreeAddress(t))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	epmdPort, nodePort, distPort := port(), port(), port()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	env := append(os.Environ(),
		"PATH="+filepath.Dir(epmdPath)+string(os.PathListSeparator)+os.Getenv("PATH"), // for the matching erl
		"HOME="+dir, // for the cookie
		"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT="+epmdPort,
		"RABBITMQ_NODENAME=daybook"+nodePort+"@localhost",
		"RABBITMQ_NODE_IP_ADDRESS=127.0.0.1", "RABBITMQ_NODE_PORT="+nodePort, "RABBITMQ_DIST_PORT="+distPort,
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "mnesia"),
		"RABBITMQ_LOG_BASE="+filepath.Join(dir, "log"), "RABBITMQ_LOGS=-",
		"RABBITMQ_PID_FILE="+filepath.Join(dir, "pid"),
		"RABBITMQ_GENERATED_CONFIG_DIR="+filepath.Join(dir, "generated"), "RABBITMQ_SCHEMA_DIR="+filepath.Join(dir, "schema"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+write("enabled_plugins", "[].\n"),
		"RABBITMQ_CONF_ENV_FILE="+write("env.conf", ""),
		"RABBITMQ_CONFIG_FILE="+write("rabbitmq.conf", "disk_free_limit.absolute = 50MB\nlog.console.level = warning\n"+settings),
		"RABBITMQ_ADVANCED_CONFIG_FILE="+filepath.Join(dir, "advanced.config"),
		"RABBITMQ_ALLOW_INPUT=1", // makes the start script exec the node, so that no shell remains in between
		// Idle schedulers must not spin on a busy machine.
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-noinput -kernel inet_dist_use_interface {127,0,0,1} +S 2:2 +sbwt none +sbwtdcpu none +sbwtdio none",
	)
	epmdAddress := "127.0.0.1:" + epmdPort
	brokertest.ServeCommand(t, t.TempDir(), epmdAddress, func() *exec.Cmd {
		return exec.Command(epmdPath, "-address", "127.0.0.1", "-port", epmdPort)
	}, func(ctx context.Context, address string) error {
		var d net.Dialer
		conn, err := d.DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	server := brokertest.ServeCommand(t, dir, fmt.Sprintf("amqp://guest:guest@127.0.0.1:%s/", nodePort), func() *exec.Cmd {
		cmd := exec.Command(program)
		cmd.Dir, cmd.Env = dir, env
		return cmd
	}, func(_ context.Context, url string) error {
		conn, err := amqp091.Dial(url)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return node{server, filepath.Join(dir, "pid")}
}

type node struct {
	brokertest.Server
	pidFile string
}

// restartCleanly shuts the node down, which writes all its state to disk, and starts it again.
func (n node) restartCleanly(t *testing.T) {
	t.Helper()
	text, err := os.ReadFile(n.pidFile)
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	livetest.Eventually(t, "the node exits", func() bool {
		exited, err := syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
		if err != nil {
			t.Fatal(err)
		}
		return exited == pid
	})
	if err := n.Restart(); err != nil {
		t.Fatal(err)
	}
}
