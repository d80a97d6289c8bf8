//go:build unix

package failover

import (
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

// patroniConfig has the settings of docs/operations/high-availability.md.
const patroniConfig = `
scope: daybook
name: {name}
etcd3: {host: "{etcd}"}
watchdog: {mode: "off"}
restapi:
  listen: {api}
  connect_address: {api}
  authentication: {username: patroni, password: "{password}"}
bootstrap:
  initdb: [no-sync, no-locale, data-checksums, encoding: UTF8]
  dcs:
    synchronous_mode: true
    synchronous_mode_strict: true
    ttl: 20
    loop_wait: 1
    retry_timeout: 9
    postgresql: {use_pg_rewind: true}
postgresql:
  listen: {address}
  connect_address: {address}
  bin_dir: "{bin}"
  data_dir: "{dir}/data"
  pgpass: "{dir}/pgpass"
  basebackup: [no-sync, checkpoint: fast]
  pg_hba: [host all all 127.0.0.1/32 password, host replication all 127.0.0.1/32 password]
  parameters: {unix_socket_directories: "", fsync: "off", shared_buffers: 32MB, dynamic_shared_memory_type: mmap}
  authentication:
    superuser: {username: postgres, password: "{password}"}
    replication: {username: replicator, password: "{password}"}
`

// machineScript runs a program in the directory $0 until its standard input is closed, which also happens if the test's
// process dies. It then kills the program and its PostgreSQL server, whose processes each have their own process group.
// Line 7 of postmaster.pid names the shared memory that a killed server leaves behind.
const machineScript = `
"$@" </dev/null &
read -r line
kill -KILL $!
if [ -f data/postmaster.pid ] && read -r server <data/postmaster.pid && kill -STOP "$server"; then
	kill -KILL $(pgrep -P "$server") "$server"
	sed -n 7p data/postmaster.pid | { read -r key id && ipcrm -m "$id"; }
fi
rm -rf "$0"
kill -KILL -$$`

// startMachine runs the command that prepare returns for a new directory. kill stops it as a power failure would, except
// that its sockets are closed.
func startMachine(t *testing.T, name string, prepare func(dir string) []string) (kill func()) {
	t.Helper()
	dir, err := os.MkdirTemp("", "daybook-"+name+"-") // the user postgres cannot enter t.TempDir
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	defer log.Close()
	cmd := exec.Command("/bin/sh", append([]string{"-c", machineScript, dir}, prepare(dir)...)...)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		account, err := user.Lookup("postgres")
		check(t, err)
		as := new(syscall.Credential)
		_, err = fmt.Sscan(account.Uid+" "+account.Gid, &as.Uid, &as.Gid)
		check(t, err)
		check(t, os.Chown(dir, int(as.Uid), int(as.Gid)))
		cmd.SysProcAttr.Credential = as
	}
	power, err := cmd.StdinPipe()
	check(t, err)
	check(t, cmd.Start())
	kill = sync.OnceFunc(func() {
		_ = power.Close()
		_ = cmd.Wait() // the script kills itself
	})
	t.Cleanup(func() {
		if kill(); t.Failed() {
			text, _ := os.ReadFile(log.Name())
			t.Logf("the log of %s ends with:\n%s", name, text[max(0, len(text)-3000):])
		}
	})
	return kill
}

// patroni is three PostgreSQL servers under Patroni, and one etcd server.
type patroni struct {
	t        *testing.T
	password string
	port     int                // the last one taken
	members  map[string]*member // without the killed ones
}

type member struct {
	name, address, api string
	kill               func()
}

func startPatroni(t *testing.T) *patroni {
	const remedy = "on Debian, run apt-get install patroni python3-etcd etcd-server procps"
	brokertest.Installed(t, "pgrep", remedy)
	installations, err := pgserver.FindBinaries(t.Context())
	check(t, err)
	p := &patroni{t: t, password: rand.Text(), port: 10_000 + mathrand.IntN(20_000), members: map[string]*member{}}
	etcd, peer := p.freeAddress(), "http://"+p.freeAddress()
	startMachine(t, "etcd", func(string) []string {
		return []string{brokertest.Installed(t, "etcd", remedy), "--unsafe-no-fsync", "--initial-cluster=default=" + peer,
			"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer,
			"--listen-client-urls=http://" + etcd, "--advertise-client-urls=http://" + etcd}
	})
	p.await("etcd answers", func() bool { return p.passes(etcd + "/health") })
	for _, name := range []string{"pg1", "pg2", "pg3"} {
		m := &member{name: name, address: p.freeAddress(), api: p.freeAddress()}
		m.kill = startMachine(t, name, func(dir string) []string {
			config := strings.NewReplacer("{name}", name, "{etcd}", etcd, "{api}", m.api, "{address}", m.address,
				"{password}", p.password, "{bin}", installations[0].Dir, "{dir}", dir).Replace(patroniConfig)
			check(t, os.WriteFile(filepath.Join(dir, "patroni.yml"), []byte(config), 0o644))
			return []string{brokertest.Installed(t, "patroni", remedy), "patroni.yml"}
		})
		p.members[name] = m
	}
	return p
}

// freeAddress returns a port below the range that the kernel assigns, so that no other test gets it while its server
// is down.
func (p *patroni) freeAddress() string {
	for {
		p.port++
		l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(p.port))
		if err == nil || p.port > 32_000 {
			check(p.t, err)
			check(p.t, l.Close())
			return l.Addr().String()
		}
	}
}

// await polls slowly, because Patroni's API takes processor time from the servers.
func (p *patroni) await(description string, condition func() bool) {
	p.t.Helper()
	for end := time.Now().Add(3 * timeout); !condition(); backoff.Sleep(p.t.Context(), 250*time.Millisecond) {
		if time.Now().After(end) {
			p.t.Fatalf("%s: timed out", description)
		}
	}
}

func (p *patroni) call(method, url, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(p.t.Context(), method, "http://"+url, strings.NewReader(body))
	check(p.t, err)
	request.SetBasicAuth("patroni", p.password)
	request.Close = true
	response, err := (&http.Client{Timeout: timeout}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, response.Status, text)
	}
	return text, err
}

func (p *patroni) passes(healthCheck string) bool {
	_, err := p.call(http.MethodGet, healthCheck, "")
	return err == nil
}

// roles waits until all members run, with a synchronous standby and a leader other than former. The third may be nil.
func (p *patroni) roles(former *member) (leader, synchronous, third *member) {
	p.t.Helper()
	p.await("Patroni has a leader and a synchronous standby", func() bool {
		leader, synchronous, third = nil, nil, nil
		for _, m := range p.members {
			switch {
			case !p.passes(m.api + "/health"):
				return false
			case p.passes(m.api + "/primary"):
				leader = m
			case p.passes(m.api + "/synchronous"):
				synchronous = m
			default:
				third = m
			}
		}
		return leader != nil && leader != former && synchronous != nil
	})
	return leader, synchronous, third
}

func (p *patroni) kill(m *member) {
	m.kill()
	delete(p.members, m.name)
}

// switchOver starts a switchover. Patroni stops waiting for the result after 20 s, which is no failure.
func (p *patroni) switchOver(from, to *member) {
	p.t.Helper()
	text, err := p.call(http.MethodPost, to.api+"/switchover", fmt.Sprintf(`{"leader": %q, "candidate": %q}`, from.name, to.name))
	if !strings.Contains(string(text), "status unknown") {
		check(p.t, err)
	}
}
