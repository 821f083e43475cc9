package auth_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/certs"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/worker"
)

// joinable is a coordinator with a CA, a fake clock and no job.
type joinable struct {
	*run
	clock interface {
		Now() time.Time
		Advance(time.Duration)
	}
	log   auth.LogBuffer
	ca    *auth.Authority
	admin coordpb.TokensClient
}

func startJoinable(t *testing.T) *joinable {
	t.Helper()
	clock, l := auth.NewClock(), testutil.Listen(t)
	j := &joinable{run: &run{t: t, addr: l.Addr().String()}, clock: clock}
	var err error
	if j.ca, err = auth.OpenAuthority(t.TempDir(), clock.Now); err != nil {
		t.Fatal(err)
	}
	secure := auth.MustOpen(t, j.ca.Files, clock, &j.log)
	cfg := coordinator.Config{
		Queue: true, Listener: l, Out: t.TempDir(), Logger: j.log.Logger(),
		Authority: j.ca, Credentials: secure.WithAuthority(j.ca).ServerCredentials("workers"),
	}
	j.wg.Go(func() { _, _ = coordinator.Run(t.Context(), cfg) })
	t.Cleanup(j.wg.Wait)
	j.admin = coordpb.NewTokensClient(j.dial(secure.ForPeer(auth.Replica).ClientCredentials("", false)))
	return j
}

func (j *joinable) dial(creds credentials.TransportCredentials) *client.Client {
	c, err := client.New(client.Config{Addrs: []string{j.addr}, Credentials: creds, RetryTimeout: time.Minute})
	if err != nil {
		j.t.Fatal(err)
	}
	return c
}

func (j *joinable) create(ttl time.Duration) string {
	j.t.Helper()
	created, err := j.admin.Create(j.t.Context(), &coordpb.CreateToken{TtlSeconds: int64(ttl.Seconds())})
	if err != nil {
		j.t.Fatal(err)
	}
	return created.Token
}

func (j *joinable) joinAt(addr, text string) (*auth.Member, error) {
	token, err := auth.ParseToken(text)
	if err != nil {
		j.t.Fatal(err)
	}
	addrs := []string{addr}
	connect := func(creds credentials.TransportCredentials) (grpc.ClientConnInterface, error) {
		return client.New(client.Config{Addrs: addrs, Credentials: creds, RetryTimeout: time.Nanosecond})
	}
	cfg := auth.JoinConfig{Addrs: addrs, Connect: connect, Token: token, Logger: j.log.Logger()}
	return auth.JoinAt(j.t.Context(), cfg, j.clock.Now)
}

func (j *joinable) mustJoin(token string) *auth.Member {
	j.t.Helper()
	m, err := j.joinAt(j.addr, token)
	if err != nil {
		j.t.Fatal(err)
	}
	return m
}

// withoutCertificate connects like a worker that comes to join.
func (j *joinable) withoutCertificate() *client.Client {
	return j.dial(credentials.NewTLS(&tls.Config{ServerName: "join.dpt.invalid", InsecureSkipVerify: true}))
}

func wantRejection(t *testing.T, what string, err error, want string) {
	t.Helper()
	if _, ok := errors.AsType[*auth.JoinError](err); !ok || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want a JoinError with %q", what, err, want)
	}
}

func TestTokenLifecycle(t *testing.T) {
	j := startJoinable(t)
	token, other := j.create(time.Hour), j.create(1000*time.Hour)
	fields := strings.Split(token, ".")
	id, secret := fields[1], fields[2]
	member := j.mustJoin(token)

	_, err := j.joinAt(j.addr, strings.Replace(token, secret, strings.Split(other, ".")[2], 1))
	wantRejection(t, "wrong secret", err, "join token "+id+" is incorrect")
	_, err = j.joinAt(j.addr, j.ca.NewToken().Reveal())
	wantRejection(t, "unknown token", err, "is incorrect or belongs to another run")

	j.clock.Advance(time.Hour)
	_, err = j.joinAt(j.addr, token)
	wantRejection(t, "expired token", err, "join token "+id+" expired at 2031-02-03T05:05:06Z")
	if err := member.Enroll(t.Context()); err != nil {
		t.Errorf("renewal after the token has expired: %v", err)
	}
	// A certificate does not revive a different token.
	foreign := j.dial(j.mustJoin(other).ForPeer(auth.Replica).ClientCredentials("", false))
	_, err = coordpb.NewTokensClient(foreign).Join(t.Context(), &coordpb.JoinRequest{Token: token})
	if err == nil || !strings.Contains(err.Error(), "expired") {
		t.Errorf("expired token with another token's certificate: got %v", err)
	}
	survivor := j.mustJoin(other)
	j.clock.Advance(13 * time.Hour)
	wantRejection(t, "expired token and certificate", member.Enroll(t.Context()), "expired at")
	if err := survivor.Enroll(t.Context()); err != nil {
		t.Errorf("valid token with an expired certificate: %v", err)
	}

	list, err := j.admin.List(t.Context(), &coordpb.ListTokens{})
	if err != nil || len(list.Tokens) != 2 || list.Tokens[0].Status != "expired" || list.Tokens[1].Status != "valid" {
		t.Errorf("got tokens %v (%v), want an expired and a valid one", list, err)
	}
	if strings.Contains(j.log.String()+list.String(), secret) {
		t.Error("the log or the list contains the secret")
	}
}

func TestRevocationEvictsWorkers(t *testing.T) {
	j := startJoinable(t)
	token := j.create(time.Hour)
	id, member := strings.Split(token, ".")[1], j.mustJoin(token)
	_, ended := j.work(member.ForPeer(auth.Replica), "w", j.log.Logger())
	if !j.log.Await("joined the coordinator") {
		t.Fatalf("the worker did not join: %s", &j.log)
	}
	if _, err := j.admin.Revoke(t.Context(), &coordpb.RevokeToken{Id: id}); err != nil {
		t.Fatal(err)
	}
	want := "join token " + id + " was revoked"
	if err, ok := errors.AsType[*worker.PermanentError](await(t, ended, "the eviction")); !ok ||
		!strings.Contains(err.Error(), want) {
		t.Errorf("the worker ended with %v, want %q", err, want)
	}
	wantRejection(t, "renewal", member.Enroll(t.Context()), want)
	_, err := j.joinAt(j.addr, token)
	wantRejection(t, "join", err, want)
	models := coordpb.NewModelsClient(j.dial(member.ForPeer(auth.Replica).ClientCredentials("", false)))
	if _, err := models.Describe(t.Context(), &coordpb.DescribeModel{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("model download: got %v, want PermissionDenied", err)
	}
}

func TestJoinWaitsForCoordinator(t *testing.T) {
	token, err := auth.ParseToken(startJoinable(t).create(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	addrs := []string{"127.0.0.1:1"}
	connect := func(creds credentials.TransportCredentials) (grpc.ClientConnInterface, error) {
		return client.New(client.Config{Addrs: addrs, Credentials: creds, RetryTimeout: time.Nanosecond})
	}
	var log testutil.Output
	cfg := auth.JoinConfig{
		Addrs: addrs, Connect: connect, Token: token, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := auth.Join(ctx, cfg)
		done <- err
	}()
	if !log.Await("start the coordinator, or correct its address") {
		t.Errorf("got the log %q, want a warning with a remedy", log.String())
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want Join to retry until it is canceled", err)
	}
}

// Neither another CA's coordinator nor a worker of the same CA receives a token or a session.
func TestImpostorCoordinator(t *testing.T) {
	j, foreign := startJoinable(t), startJoinable(t)
	token := j.create(time.Hour)
	member := j.mustJoin(token)
	_, err := j.joinAt(foreign.addr, token)
	wantRejection(t, "another CA", err, "its CA is not the one that the join token pins")

	serve := func(secure *auth.Transport) string {
		l := testutil.Listen(t)
		creds := secure.WithAuthority(j.ca).ServerCredentials("") // The CA's certificate is public.
		server := grpc.NewServer(grpc.Creds(creds), grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
			t.Error("the impostor received a request")
			return nil
		}))
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(l) })
		t.Cleanup(func() { server.Stop(); serving.Wait() })
		return l.Addr().String()
	}
	_, err = j.joinAt(serve(foreign.mustJoin(foreign.create(time.Hour)).Transport), token)
	wantRejection(t, "the pinned CA appended to another chain", err, "unknown authority")

	addr := serve(j.mustJoin(token).Transport)
	_, err = j.joinAt(addr, token)
	wantRejection(t, "a worker", err, "has the roles worker, want replica")
	if _, err = member.ForPeer(auth.Replica).Dial(t.Context(), addr, "h2"); err == nil ||
		!strings.Contains(err.Error(), "has the roles worker, want replica") {
		t.Errorf("dialing a worker as a coordinator: got %v", err)
	}
	conn, err := member.ForPeer(auth.Worker).Dial(t.Context(), addr, "h2")
	if err != nil {
		t.Fatalf("dialing a worker as a worker: %v", err)
	}
	conn.Close()
}

func TestTokenGrantsOnlyWorkerRole(t *testing.T) {
	j := startJoinable(t)
	token := j.create(time.Hour)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{
		DNSNames: []string{"localhost"}, URIs: []*url.URL{{Scheme: certs.RoleScheme, Opaque: "replica"}},
	}, key)
	if err != nil {
		t.Fatal(err)
	}
	anonymous := j.withoutCertificate()
	res, err := coordpb.NewTokensClient(anonymous).Join(t.Context(), &coordpb.JoinRequest{Token: token, Csr: csr})
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(res.Certificate)
	if err != nil {
		t.Fatal(err)
	}
	if roles := auth.RolesOf(leaf); !slices.Equal(roles, []auth.Role{auth.Worker}) || leaf.IsCA ||
		leaf.VerifyHostname("localhost") == nil || leaf.NotAfter.Sub(auth.Start) != 12*time.Hour {
		t.Errorf("got roles %v for %v until %v, want only worker for 12 hours", roles, leaf.DNSNames, leaf.NotAfter)
	}
	member := j.dial(j.mustJoin(token).ForPeer(auth.Replica).ClientCredentials("", false))
	for conn, want := range map[*client.Client]codes.Code{
		anonymous: codes.Unauthenticated, member: codes.PermissionDenied,
	} {
		_, createErr := coordpb.NewTokensClient(conn).Create(t.Context(), &coordpb.CreateToken{TtlSeconds: 1})
		watch, watchErr := coordpb.NewJobsClient(conn).Watch(t.Context(), &coordpb.WatchJob{})
		if watchErr == nil {
			_, watchErr = watch.Recv()
		}
		if status.Code(createErr) != want || status.Code(watchErr) != want {
			t.Errorf("got %v and %v, want %v", createErr, watchErr, want)
		}
	}
}

func TestJoinsAreRateLimited(t *testing.T) {
	j := startJoinable(t)
	token := j.create(time.Hour)
	attempt := func(ctx context.Context) codes.Code {
		_, err := coordpb.NewTokensClient(j.withoutCertificate()).Join(ctx, &coordpb.JoinRequest{Token: "guess"})
		return status.Code(err)
	}
	for i := range 65 {
		if got := attempt(t.Context()); (got == codes.ResourceExhausted) != (i == 64) {
			t.Fatalf("attempt %d: got %v, want only the 65th to be limited", i+1, got)
		}
	}
	j.clock.Advance(time.Second)
	j.mustJoin(token)
}
