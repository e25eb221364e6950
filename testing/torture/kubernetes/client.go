package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// requestTimeout is longer than the API server's own, so that its error is seen.
const requestTimeout = 70 * time.Second

// client calls one API server. It never repeats a write.
type client struct {
	name, url, token string
	http             http.Client
	stats            *stats
}

// statusError is an error response of the API server.
type statusError struct {
	Code            int
	Reason, Message string
}

func (e *statusError) Error() string { return fmt.Sprintf("%d %s: %s", e.Code, e.Reason, e.Message) }

func hasCode(err error, code int) bool {
	var status *statusError
	return errors.As(err, &status) && status.Code == code
}

func ignoreCode(err error, code int) error {
	if hasCode(err, code) {
		return nil
	}
	return err
}

func newClient(name, url string, c *credentials, stats *stats) *client {
	transport := &http.Transport{
		TLSClientConfig:     &tls.Config{RootCAs: c.roots},
		MaxIdleConnsPerHost: 128,
		IdleConnTimeout:     30 * time.Second,
		DisableCompression:  true,
	}
	return &client{name: name, url: url, token: c.token, http: http.Client{Transport: transport}, stats: stats}
}

// call sends a request, and decodes the response into result unless that is nil.
func (c *client) call(ctx context.Context, method, path string, body fields, result any) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	start := time.Now()
	defer func() {
		// A request that the end of the run cancels has not failed.
		if !errors.Is(ctx.Err(), context.Canceled) {
			c.stats.request(method, path, time.Since(start), err)
		}
	}()
	response, err := c.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer response.Close()
	content, err := io.ReadAll(response)
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(content, result)
}

// open returns the body of a successful response.
func (c *client) open(ctx context.Context, method, path string, body fields) (io.ReadCloser, error) {
	var content bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&content).Encode(body); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, &content)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	response, err := c.http.Do(request)
	if err != nil {
		// The outer error adds only the URL, which would make each error a kind of its own.
		return nil, errors.Unwrap(err)
	}
	if response.StatusCode < http.StatusMultipleChoices {
		return response.Body, nil
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body) // The code is enough if the text is cut off.
	status := &statusError{Code: response.StatusCode}
	if json.Unmarshal(text, status) != nil {
		status.Message = string(text)
	}
	return nil, status
}

// list reads all pages of a consistent list.
func (c *client) list(ctx context.Context, path string, pageSize int) (objectList, error) {
	var all objectList
	for {
		var page objectList
		query := fmt.Sprintf("?limit=%d&continue=%s", pageSize, url.QueryEscape(all.Metadata.Continue))
		if err := c.call(ctx, http.MethodGet, path+query, nil, &page); err != nil {
			return objectList{}, err
		}
		if all.Metadata.Continue == "" {
			all.Metadata.ResourceVersion = page.Metadata.ResourceVersion
		}
		all.Items = append(all.Items, page.Items...)
		if all.Metadata.Continue = page.Metadata.Continue; all.Metadata.Continue == "" {
			return all, nil
		}
	}
}

// ensure creates an object, and tries again until it exists.
func (c *client) ensure(ctx context.Context, path string, body fields) error {
	return retry(ctx, "create in "+path, func() error {
		return ignoreCode(c.call(ctx, http.MethodPost, path, body, nil), http.StatusConflict)
	})
}

// patch applies an idempotent patch, and tries again until that succeeds.
func (c *client) patch(ctx context.Context, path string, body fields) error {
	return retry(ctx, "patch "+path, func() error { return c.call(ctx, http.MethodPatch, path, body, nil) })
}
