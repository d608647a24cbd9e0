// What clients do over HTTP/1.1, always at the member itself.

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

var web = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1000}}

type object = map[string]any

// Each client of the JSON gateway watches a key, writes it and reads it.
type jsonCalls struct{ clients, bytes int }

func (a jsonCalls) prepare() func() {
	value := []byte(noise(a.bytes))
	return func() {
		parallel(a.clients, func(n int) {
			key := fmt.Append(nil, "json/", n)
			stream := post("/v3/watch", object{"create_request": object{"key": key}})
			defer stream.Close()
			watch := json.NewDecoder(stream)
			expect("the events of a new JSON watch", nextEvents(watch), 0)
			for range 5 {
				call("/v3/kv/put", object{"key": key, "value": value}, &object{})
				expect("the events of a JSON watch", nextEvents(watch), 1)
				var got struct{ Kvs []struct{ Value []byte } }
				call("/v3/kv/range", object{"key": key}, &got)
				expect("a JSON read has the value", len(got.Kvs) == 1 && bytes.Equal(got.Kvs[0].Value, value), true)
			}
		})
	}
}

func nextEvents(watch *json.Decoder) int {
	var message struct {
		Result struct {
			Events       []struct{}
			CancelReason string `json:"cancel_reason"`
		}
		Error json.RawMessage
	}
	check("a JSON watch", watch.Decode(&message))
	expect("the error of a JSON watch", string(message.Error)+message.Result.CancelReason, "")
	return len(message.Result.Events)
}

// `/health` would also report a disk that other tests keep busy.
func checkHealth() {
	send(http.MethodGet, "/livez", nil).Close()
}

func call(path string, request object, response any) {
	body := post(path, request)
	defer body.Close()
	check(path, json.NewDecoder(body).Decode(response))
}

func post(path string, request object) io.ReadCloser {
	body, err := json.Marshal(request)
	check(path, err)
	return send(http.MethodPost, path, body)
}

func send(method, path string, body []byte) io.ReadCloser {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+*httpAddr+path, bytes.NewReader(body))
	check(path, err)
	response, err := web.Do(request)
	check(path, err)
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		check(path, fmt.Errorf("%s: %s", response.Status, text))
	}
	return response.Body
}
