// Logs in with franz-go. ../../security/README.md describes the input and the output.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type request struct {
	Config    map[string]string
	Topic     string
	Partition int32
	Value     string
}

func tlsConfig(config map[string]string) (*tls.Config, error) {
	authority, err := os.ReadFile(config["ssl.ca.location"])
	if err != nil {
		return nil, err
	}
	result := &tls.Config{RootCAs: x509.NewCertPool()}
	result.RootCAs.AppendCertsFromPEM(authority)
	if key, ok := config["ssl.key.location"]; ok {
		certificate, err := tls.LoadX509KeyPair(config["ssl.certificate.location"], key)
		if err != nil {
			return nil, err
		}
		result.Certificates = []tls.Certificate{certificate}
	}
	return result, nil
}

func connect(config map[string]string) (*kgo.Client, error) {
	options := []kgo.Opt{
		kgo.SeedBrokers(config["bootstrap.servers"]),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.FetchMaxWait(50 * time.Millisecond),
	}
	if strings.HasSuffix(config["security.protocol"], "SSL") {
		secured, err := tlsConfig(config)
		if err != nil {
			return nil, err
		}
		options = append(options, kgo.DialTLSConfig(secured))
	}
	user, password := config["sasl.username"], config["sasl.password"]
	salted := scram.Auth{User: user, Pass: password, IsToken: config["tokenauth"] == "true"}
	switch config["sasl.mechanisms"] {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(salted.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(salted.AsSha512Mechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: config["token"]}.AsMechanism()))
	}
	return kgo.NewClient(options...)
}

func attempt(r request) (string, error) {
	client, err := connect(r.Config)
	if err != nil {
		return "", err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	// The producer would retry a failed login until the timeout.
	if err := client.Ping(ctx); err != nil {
		return "", err
	}
	record := &kgo.Record{Topic: r.Topic, Partition: r.Partition, Value: []byte(r.Value)}
	if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
		return "", err
	}
	position := map[int32]kgo.Offset{r.Partition: kgo.NewOffset().At(record.Offset)}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.Topic: position})
	fetches := client.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil {
		return "", err
	}
	return string(fetches.Records()[0].Value), nil
}

func kind(err error) string {
	switch {
	case errors.Is(err, kerr.SaslAuthenticationFailed), strings.Contains(err.Error(), "remote error: tls:"):
		return "authentication"
	case strings.Contains(err.Error(), "unexpected data in oauth response"):
		// franz-go does not acknowledge the challenge with which a broker rejects a token.
		return "authentication"
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return "authorization"
	}
	return "other"
}

func main() {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var r request
		if err := input.Decode(&r); err != nil {
			panic(err)
		}
		if value, err := attempt(r); err != nil {
			fmt.Println(kind(err), err)
		} else {
			fmt.Println("ok", value)
		}
	}
}
