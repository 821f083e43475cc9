package commands

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/coordtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
)

func TestDoctorFindings(t *testing.T) {
	now := time.Now()
	reached := func(certificateEnds time.Duration) *peer.Peer {
		return &peer.Peer{Addr: &net.TCPAddr{}, AuthInfo: credentials.TLSInfo{State: tls.ConnectionState{
			Version:          tls.VersionTLS13,
			PeerCertificates: []*x509.Certificate{{NotAfter: now.Add(certificateEnds)}},
		}}}
	}

	answer := func(ahead time.Duration) *coordpb.JobStatus {
		return &coordpb.JobStatus{Leader: "a", Version: "v1", Time: now.Add(ahead).UnixNano()}
	}

	const year = 365 * 24 * time.Hour
	for _, c := range []struct {
		finding
		want string // want is a regular expression.
	}{
		{examineReplica("h1", nil, reached(year)), "^ok +h1 +leads, TLS 1.3 until 20"},
		{examineReplica("h1", nil, reached(time.Hour)), "^PROBLEM .*: renew its certificate"},
		{examineReplica("h1", nil, &peer.Peer{Addr: &net.TCPAddr{}}), "^ok .*leads, without TLS"},
		{examineReplica("h1", status.Error(codes.Unavailable, "connection refused"), &peer.Peer{}),
			"^PROBLEM .*refused: start dpt-coord with"},
		{examineReplica("h1", status.Error(codes.DeadlineExceeded, "no answer"), &peer.Peer{}), "^PROBLEM .*firewall"},
		{examineReplica("h1", status.Error(codes.PermissionDenied, "a worker"), reached(year)),
			"^PROBLEM .*certificate"},
		{examineLeader(answer(0), "v1", now.Add(-time.Second), now), "^ok +leader a .*clock matches this"},
		{examineLeader(answer(time.Minute), "v1", now, now),
			"^PROBLEM .*clock 1m00s ahead of this .*: synchronize the clocks"},
		{examineLeader(answer(-time.Minute), "v1", now, now), "^PROBLEM .*clock 1m00s behind"},
		{examineLeader(answer(0), "v2", now, now), "^PROBLEM .*install the same build"},
		{examineWorker(&coordpb.Worker{Id: "w", Host: "h", State: "working", Engine: "e", Version: "v1"}, "v1"),
			"^ok +worker w on h +working, has the job's model, engine e"},
		{examineWorker(&coordpb.Worker{State: "unreachable", Reason: "timeout", Addr: "h:7", Version: "v1"}, "v1"),
			`^PROBLEM .*unreachable \(timeout\).*: open port 7`},
		{examineWorker(&coordpb.Worker{State: "incompatible", Reason: "other model", Version: "v1"}, "v1"),
			"^PROBLEM .*other model"},
		{examineWorker(&coordpb.Worker{Id: "\x1b]0;evil\a\u202e"}, ""), `^ok +worker \\u001b]0;evil\\u0007\\u202e on`},
		{examineWorker(&coordpb.Worker{State: "suspended", Version: "v1"}, "v1"), "^PROBLEM .*busy"},
		{examineWorker(&coordpb.Worker{State: "ready", Version: "v1", ClockSeconds: -90}, "v1"),
			"^PROBLEM .*clock 1m30s behind the leader's"},
		{examineWorker(&coordpb.Worker{State: "ready", Version: "v0"}, "v1"), "^PROBLEM .*install the leader's build"},
	} {
		var b bytes.Buffer
		problems, err := writeFindings(&b, []finding{c.finding})
		require.NoError(t, err)
		assert.Regexp(t, c.want, b.String())
		assert.Equalf(t, strings.HasPrefix(b.String(), "PROBLEM"), problems > 0,
			"%d problems, found %s", problems, b.String())
	}
}

func TestDoctorWithCoordinator(t *testing.T) {
	t.Setenv("DPT_INSECURE", "true") // The replicas of package coordtest have no TLS.
	work, _ := coordtest.Start(t, "a", false)
	cmdtest.Await(t, "waiting for 1 worker", "status", "--coord", work)
	// Only the client uses TLS.
	dir := t.TempDir()
	cmdtest.MustRun(t, nil, "certs", "--out", dir, "127.0.0.1")
	in := func(name string) string { return filepath.Join(dir, name) }
	_, out, _ := cmdtest.Run(t, nil, "doctor", "--coord", work, "--tls-cert", in("127.0.0.1.pem"),
		"--tls-key", in("127.0.0.1-key.pem"), "--tls-ca", in("ca.pem"), "--insecure=false")
	assert.Regexp(t, `PROBLEM +`+work+` +does not speak TLS: .*--insecure`, out,
		"with certificates for a coordinator without TLS")
	assert.NotContains(t, out, "no reachable leader", "with certificates for a coordinator without TLS")

	// The second address refuses connections.
	code, out, errs := cmdtest.Run(t, nil, "doctor", "--coord", work+",127.0.0.1:1")
	for _, want := range []string{
		"ok +this machine +dpt ", "ok +" + work + " +leads, without TLS", `PROBLEM +127\.0\.0\.1:1 .*refused`,
		"leader a .*clock matches this machine's",
		"PROBLEM +the job +cannot train: waiting for 1 worker; start one with",
	} {
		assert.Regexp(t, want, out)
	}
	assert.Equal(t, cli.ExitFailed, code, errs)
	assert.Contains(t, errs, "problems")
}

func TestDoctorChecksAModelWithoutACoordinator(t *testing.T) {
	t.Setenv("DPT_COORD", "127.0.0.1:1") // This is meant for the machine's worker.
	code, out, errs := cmdtest.Run(t, nil, "doctor", "--cpu", "--model", "../../../model/parity/testdata/v10")
	assert.Zero(t, code, errs)
	for _, subject := range []string{"device", "numerics", "ops", "repetition", "loss", "gradient", "decoding"} {
		assert.Regexp(t, "\nok +"+subject+" ", out)
	}
}

func TestDoctorChecksTheEmbeddedModel(t *testing.T) {
	testutil.Extended(t)
	assert.Regexp(t, "\nok +loss ", cmdtest.MustRun(t, nil, "doctor", "--cpu", "--model", "embedded"))
}

func TestDoctorChecksBothTheClusterAndTheDevice(t *testing.T) {
	code, out, errs := cmdtest.Run(t, nil, "doctor", "--insecure", "--coord", "127.0.0.1:1", "--gpu", "99")
	assert.Equal(t, cli.ExitFailed, code, errs)
	assert.Regexp(t, `PROBLEM +127\.0\.0\.1:1 `, out)
	assert.Regexp(t, `PROBLEM +device +cannot be used`, out)
}

func TestDoctorWithoutFlagsReportsTheDeviceToo(t *testing.T) {
	t.Setenv("DPT_COORD", "127.0.0.1:1")
	_, out, _ := cmdtest.Run(t, nil, "doctor")
	assert.Regexp(t, `PROBLEM +127\.0\.0\.1:1 `, out)
	assert.Regexp(t, `ok +device .*--model`, out)
}

func TestDoctorTellsAFaultFromRounding(t *testing.T) {
	remedy := func(numerics string, repeats bool) string {
		checks := []model.Check{{Subject: "repetition", Passed: repeats}, {Subject: "gradient", Accumulated: true}}
		return examineChecks(model.Verification{Numerics: numerics, Checks: checks})[1].remedy
	}
	assert.Contains(t, remedy("cuda/bf16/sm_80", true), "--dtype f32")
	assert.Contains(t, remedy("cuda/bf16/sm_80", false), "do not train")
	assert.Contains(t, remedy("cuda/f32/sm_80", true), "do not train")
}
