// Starts servers on loopback, and connects to them.

package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const etcdFlags = " --name={name} --data-dir={dir} --quota-backend-bytes=8589934592 --initial-cluster={peers}" +
	" --listen-client-urls=https://{address} --advertise-client-urls=https://{address}" +
	" --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}" +
	" --client-cert-auth --trusted-ca-file={cert} --cert-file={cert} --key-file={key}" +
	" --peer-client-cert-auth --peer-trusted-ca-file={cert} --peer-cert-file={cert} --peer-key-file={key}"

// How long a server may take to start or to deliver its events.
const patience = 3 * time.Minute

type cluster struct {
	dir, command string
	processes    []*exec.Cmd
	clients      []*clientv3.Client
}

func clientAddress(member int) string { return fmt.Sprint("127.0.0.1:", 23790+member) }
func peerURL(member int) string       { return fmt.Sprint("https://127.0.0.1:", 23800+member) }
func (c *cluster) certFile() string   { return filepath.Join(c.dir, "cert.pem") }
func (c *cluster) keyFile() string    { return filepath.Join(c.dir, "key.pem") }

func startCluster(command string) *cluster {
	if !strings.Contains(command, "{dir}") {
		command += etcdFlags
	}
	c := &cluster{dir: must(filepath.Abs(must(os.MkdirTemp(".", "data")))), command: command}
	c.writeCertificate()
	for member := range *members {
		c.startMember(member)
	}
	for member := range *members {
		c.waitFor(member)
	}
	return c
}

// writeCertificate makes one certificate for the authority, the servers and the clients.
func (c *cluster) writeCertificate() {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	template.Subject.CommonName = "load"
	cert := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	check(os.WriteFile(c.certFile(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600))
	private := &pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}
	check(os.WriteFile(c.keyFile(), pem.EncodeToMemory(private), 0o600))
}

func (c *cluster) startMember(member int) {
	var peers []string
	for peer := range *members {
		peers = append(peers, fmt.Sprintf("m%d=%s", peer, peerURL(peer)))
	}
	name := fmt.Sprint("m", member)
	dir := filepath.Join(c.dir, name)
	check(os.MkdirAll(dir, 0o700))
	values := strings.NewReplacer("{name}", name, "{dir}", dir, "{peers}", strings.Join(peers, ","), "{state}", "new",
		"{address}", clientAddress(member), "{http}", fmt.Sprint("127.0.0.1:", 23810+member),
		"{peer}", peerURL(member), "{cert}", c.certFile(), "{key}", c.keyFile())
	words := strings.Fields(c.command)
	for nth, word := range words {
		words[nth] = values.Replace(word)
	}
	c.spawn(words...)
}

// spawn runs a process on the servers' cores until the cluster is removed. After a failure, its log stays.
func (c *cluster) spawn(words ...string) {
	log := must(os.Create(filepath.Join(c.dir, fmt.Sprint(len(c.processes), ".log"))))
	defer log.Close()
	process := exec.Command("taskset", append([]string{"-c", *serverCores}, words...)...)
	process.Stderr, process.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(process.Start())
	c.processes = append(c.processes, process)
}

func (c *cluster) waitFor(member int) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	pause := func() {
		check(ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
	// After a refused connection, the client would wait for a second.
	for !listens(clientAddress(member)) {
		pause()
	}
	for client := c.connectTo(clientAddress(member)); get(ctx, client, "") != nil; {
		pause()
	}
}

func listens(address string) bool {
	connection, err := net.Dial("tcp", address)
	return err == nil && connection.Close() == nil
}

// connect returns a new client that knows all members.
func (c *cluster) connect() *clientv3.Client {
	var addresses []string
	for member := range *members {
		addresses = append(addresses, clientAddress(member))
	}
	return c.connectTo(addresses...)
}

func (c *cluster) connectTo(addresses ...string) *clientv3.Client {
	identity := must(tls.LoadX509KeyPair(c.certFile(), c.keyFile()))
	config := &tls.Config{Certificates: []tls.Certificate{identity}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(identity.Leaf)
	client := must(clientv3.New(clientv3.Config{Endpoints: addresses, TLS: config, Logger: zap.NewNop()}))
	c.clients = append(c.clients, client)
	return client
}

func (c *cluster) remove() {
	for _, client := range c.clients {
		client.Close()
	}
	for _, process := range c.processes {
		// It may have ended already.
		_ = process.Process.Kill()
		_ = process.Wait()
	}
	check(os.RemoveAll(c.dir))
}
