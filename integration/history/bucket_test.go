//go:build unix

package history

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

const (
	accessKey = "daybook"
	// identitiesJSON takes the access key and the secret key.
	identitiesJSON = `{"identities": [{"name": "test", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin"]}]}`
)

// objectStore is the S3 interface of a SeaweedFS that runs until the test ends.
type objectStore struct {
	t         *testing.T
	address   string
	secretKey string
}

func startObjectStore(t *testing.T) objectStore {
	s := objectStore{t: t, address: brokertest.FreeAddress(t), secretKey: rand.Text()}
	dir := t.TempDir()
	livetest.Check(t, os.WriteFile(filepath.Join(dir, "s3.json"), fmt.Appendf(nil, identitiesJSON, accessKey, s.secretKey), 0o600))
	port := func(address string) string {
		_, port, err := net.SplitHostPort(address)
		livetest.Check(t, err)
		return port
	}
	args := []string{
		"-logtostderr", "server", "-dir=" + dir,
		"-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3.ip.bind=127.0.0.1", "-master.telemetry=false",
		"-master.peers=none", "-master.volumeSizeLimitMB=16", "-volume.max=32", "-volume.minFreeSpace=16MiB",
		"-s3", "-s3.config=s3.json", "-s3.port=" + port(s.address), "-s3.port.iceberg=0",
		"-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock",
	}
	for _, service := range []string{"master", "volume", "filer", "s3"} {
		if service != "s3" {
			args = append(args, "-"+service+".port="+port(brokertest.FreeAddress(t)))
		}
		grpc := port(brokertest.FreeAddress(t))
		args = append(args, "-"+service+".port.grpc="+grpc)
		t.Cleanup(func() { os.Remove("/tmp/seaweedfs-" + service + "-grpc-" + grpc + ".sock") }) // no flag moves this file
	}
	server := func() *exec.Cmd { return seaweed.command(t, dir, args...) }
	brokertest.ServeCommand(t, dir, s.address, server, func(context.Context, string) error {
		// The port opens before the volumes accept data.
		probe := s.rclone(dir, "rcat", "s3:probe/ready", "--retries=1", "--low-level-retries=1", "--timeout=30s")
		probe.Stdin = strings.NewReader("ready")
		if out, err := probe.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	return s
}

// rclone returns a command whose remote "s3" is this store.
func (s objectStore) rclone(dir string, args ...string) *exec.Cmd {
	cmd := rclone.command(s.t, dir, args...)
	cmd.Env = append(cmd.Env,
		"RCLONE_CONFIG="+os.DevNull,
		"RCLONE_CONFIG_S3_TYPE=s3",
		"RCLONE_CONFIG_S3_PROVIDER=SeaweedFS",
		"RCLONE_CONFIG_S3_ENDPOINT=http://"+s.address,
		"RCLONE_CONFIG_S3_ENV_AUTH=false",
		"RCLONE_CONFIG_S3_ACCESS_KEY_ID="+accessKey,
		"RCLONE_CONFIG_S3_SECRET_ACCESS_KEY="+s.secretKey,
		"AWS_EC2_METADATA_DISABLED=true")
	return cmd
}

// runFromGuide runs an rclone command in dir. The guide must show that command.
func (s objectStore) runFromGuide(dir, command string) {
	s.t.Helper()
	guideBlock(s.t, "sh", command)
	words := strings.Fields(strings.ReplaceAll(command, "'", ""))
	output(s.t, s.rclone(dir, words[1:]...))
}

// carry copies the directory lake in from to the bucket, and from there to the directory lake in to.
func (s objectStore) carry(from, to string) {
	s.t.Helper()
	const partial = "lake/000000000000.jsonl.gz.partial"
	livetest.Check(s.t, os.WriteFile(filepath.Join(from, partial), []byte("half"), 0o600))
	s.runFromGuide(from, "rclone copy lake s3:history --exclude '*.partial'")
	s.runFromGuide(to, "rclone copy s3:history lake")
	if _, err := os.Stat(filepath.Join(to, partial)); !os.IsNotExist(err) {
		s.t.Errorf("the copy of a partial file: got the error %v, want no such file", err)
	}
}
