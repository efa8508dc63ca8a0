package main

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"strings"
	"time"

	extensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	registration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"sigs.k8s.io/yaml"
)

// Short names of media types, for the tables.
var mediaTypes = map[string]string{
	"":          runtime.ContentTypeJSON,
	"json":      runtime.ContentTypeJSON,
	"yaml":      runtime.ContentTypeYAML,
	"protobuf":  runtime.ContentTypeProtobuf,
	"merge":     "application/merge-patch+json",
	"strategic": "application/strategic-merge-patch+json",
	"ops":       "application/json-patch+json",
	"apply":     "application/apply-patch+yaml",
	"table":     "application/json;as=Table;g=meta.k8s.io;v=v1",
	"metadata":  runtime.ContentTypeProtobuf + ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
	"metadatas": runtime.ContentTypeProtobuf + ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
}

var codec = protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)

func init() {
	check(extensions.AddToScheme(scheme.Scheme))
	check(registration.AddToScheme(scheme.Scheme))
	check(meta.AddMetaToScheme(scheme.Scheme))
}

type request struct {
	Name string
	// The method and the path.
	Do           string
	Type, Accept string
	// A string is sent as it is.
	Body any
	// Repeat until this status code, for what kube-apiserver activates in the background.
	Until int
}

type exchange struct {
	name     string
	response any
}

// A session records a sequence of requests to one server.
type session struct {
	host       string
	client     *http.Client
	subject    string
	transcript []exchange
}

func connect(kubeconfig string) *session {
	config := must(clientcmd.BuildConfigFromFlags("", kubeconfig))
	config.UserAgent = "differential"
	return &session{host: config.Host, client: must(rest.HTTPClientFor(config))}
}

func (s *session) play(subject string, requests []request) {
	s.subject = subject
	for _, request := range requests {
		s.send(request)
	}
}

// send records the response, and returns its body if that is an object.
func (s *session) send(r request) object {
	name := s.subject + ": " + cmp.Or(r.Name, strings.TrimSpace(r.Do+" "+r.Accept))
	method, path, _ := strings.Cut(r.Do, " ")
	for deadline := time.Now().Add(15 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		out := must(http.NewRequest(method, s.host+path, bytes.NewReader(encode(r.Body, r.Type))))
		out.Header.Set("Content-Type", cmp.Or(mediaTypes[r.Type], r.Type))
		out.Header.Set("Accept", cmp.Or(mediaTypes[r.Accept], r.Accept))
		in := must(s.client.Do(out))
		data, mediaType := must(io.ReadAll(in.Body)), in.Header.Get("Content-Type")
		check(in.Body.Close())
		// kube-apiserver responds with 429 while it fills a cache.
		if in.StatusCode == http.StatusTooManyRequests || r.Until != 0 && in.StatusCode != r.Until {
			if time.Now().After(deadline) {
				log.Fatalf("%s: %s still responds with %s", name, s.host, data)
			}
			continue
		}
		body := decode(data, mediaType)
		if strings.Contains(path, "watch=true") && in.StatusCode == http.StatusOK {
			body = decodeEvents(data, mediaType)
		}
		response := object{"code": in.StatusCode, "type": mediaType, "warnings": in.Header["Warning"], "body": body}
		s.transcript = append(s.transcript, exchange{name, scrub("", tree(response))})
		result, _ := body.(object)
		return result
	}
}

func encode(body any, mediaType string) []byte {
	if text, isText := body.(string); isText || body == nil {
		return []byte(text)
	}
	data := must(json.Marshal(body))
	switch mediaType {
	case "yaml":
		return must(yaml.JSONToYAML(data))
	case "protobuf":
		// Custom resources have no protobuf form. Both servers must reject the media type.
		if typed, err := runtime.Decode(scheme.Codecs.UniversalDeserializer(), data); err == nil {
			return must(runtime.Encode(codec, typed))
		}
	}
	return data
}

func decode(data []byte, mediaType string) (value any) {
	if strings.HasPrefix(mediaType, runtime.ContentTypeProtobuf) {
		if typed, err := runtime.Decode(codec, data); err == nil {
			return tree(typed)
		}
	} else if json.Unmarshal(data, &value) == nil || yaml.Unmarshal(data, &value) == nil {
		return value
	}
	return string(data)
}

func decodeEvents(data []byte, mediaType string) (events []any) {
	if !strings.HasPrefix(mediaType, runtime.ContentTypeProtobuf) {
		for line := range bytes.Lines(data) {
			events = append(events, decode(line, mediaType))
		}
		return events
	}
	for len(data) > 0 {
		end, event := 4+binary.BigEndian.Uint32(data), meta.WatchEvent{}
		check(event.Unmarshal(data[4:end]))
		events = append(events, object{"type": event.Type, "object": decode(event.Object.Raw, mediaType)})
		data = data[end:]
	}
	return events
}

// tree copies a value as plain JSON.
func tree(value any) (copied any) {
	check(json.Unmarshal(must(json.Marshal(value)), &copied))
	return copied
}
