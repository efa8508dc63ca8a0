// Command differential sends the same requests to two API servers and compares the responses. It is
// written in Go so that Kubernetes' own codecs encode and decode protobuf.
//
// Usage: differential TABLE-DIRECTORY REAL-KUBECONFIG EMBEDDED-KUBECONFIG
package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"

	"sigs.k8s.io/yaml"
)

type object = map[string]any

func main() {
	kinds := load[[]kind]("kinds.yaml")
	tables := load[map[string][]request]("requests.yaml")
	var transcripts [2][]exchange
	var servers sync.WaitGroup
	for side, kubeconfig := range os.Args[2:] {
		servers.Go(func() {
			server := connect(kubeconfig)
			server.play("setup", tables["setup"])
			sessions := make([]session, len(kinds))
			var group sync.WaitGroup
			for i, kind := range kinds {
				sessions[i] = session{host: server.host, client: server.client}
				group.Go(func() { kind.play(&sessions[i]) })
			}
			group.Wait()
			for _, session := range sessions {
				server.transcript = append(server.transcript, session.transcript...)
			}
			server.play("requests", tables["requests"])
			transcripts[side] = server.transcript
		})
	}
	servers.Wait()
	listed := load[[]difference]("differences.yaml")
	identical, problems := compare(transcripts[0], transcripts[1], listed)
	fmt.Printf("%d requests, %d identical, %d listed differences, %d problems\n",
		len(transcripts[0]), identical, len(listed), problems)
	os.Exit(min(problems, 1))
}

func load[T any](name string) (table T) {
	check(yaml.Unmarshal(must(os.ReadFile(filepath.Join(os.Args[1], name))), &table))
	return table
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
