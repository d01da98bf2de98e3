package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/to"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/lease"
)

// blobsRequest and its answer are those of node/blob_operations.mjs.
type blobsRequest struct {
	Storage   string
	Container string
	File      string
}

// useBlobs uploads, copies, lists, downloads, leases and deletes blobs in a new container.
func useBlobs(ctx context.Context, request blobsRequest) (any, error) {
	content := must(os.ReadFile(request.File))
	blobs := must(container.NewClientFromConnectionString(request.Storage, request.Container, nil))
	must(blobs.Create(ctx, nil))
	whole := blobs.NewBlockBlobClient("whole")
	must(whole.UploadBuffer(ctx, content, nil))
	blocks := blobs.NewBlockBlobClient("a folder/blocks ä#1")
	must(blocks.UploadStream(ctx, bytes.NewReader(content), &blockblob.UploadStreamOptions{BlockSize: 1 << 20, Concurrency: 4}))
	copied := blobs.NewBlockBlobClient("copy")
	part := &blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: 1_000_000, Count: 500_001}}
	results := map[string]any{
		"blocks": len(must(blocks.GetBlockList(ctx, blockblob.BlockListTypeCommitted, nil)).CommittedBlocks),
		"copy":   must(copied.StartCopyFromURL(ctx, blocks.URL(), nil)).CopyStatus,
		"range":  digest(must(io.ReadAll(must(blocks.DownloadStream(ctx, part)).Body))),
		"pages":  downloadPages(ctx, blobs),
		"lease":  useLease(ctx, whole),
	}
	must(whole.Delete(ctx, nil))
	results["deleted"] = errorCode(whole.DownloadStream(ctx, nil))
	must(blobs.Delete(ctx, nil))
	return results, nil
}

// downloadPages returns the digest of each blob on each page. Filebeat's input azure-blob-storage lists with these options.
func downloadPages(ctx context.Context, blobs *container.Client) []map[string]string {
	pages := []map[string]string{}
	include := container.ListBlobsInclude{Metadata: true, Tags: true}
	pager := blobs.NewListBlobsFlatPager(&container.ListBlobsFlatOptions{Include: include, MaxResults: to.Ptr[int32](2)})
	for pager.More() {
		page := map[string]string{}
		for _, item := range must(pager.NextPage(ctx)).Segment.BlobItems {
			content := make([]byte, *item.Properties.ContentLength)
			must(blobs.NewBlobClient(*item.Name).DownloadBuffer(ctx, content, &blob.DownloadBufferOptions{BlockSize: 1 << 19}))
			page[*item.Name] = digest(content)
		}
		pages = append(pages, page)
	}
	return pages
}

// useLease returns the error codes for other clients while a blob has a lease, and ends the lease.
func useLease(ctx context.Context, leased *blockblob.Client) []string {
	owner := must(lease.NewBlobClient(leased, nil))
	must(owner.AcquireLease(ctx, 60, nil))
	codes := []string{
		errorCode(must(lease.NewBlobClient(leased, nil)).AcquireLease(ctx, 60, nil)),
		errorCode(leased.Delete(ctx, nil)),
	}
	must(owner.RenewLease(ctx, nil))
	must(owner.ChangeLease(ctx, "00000000-0000-0000-0000-000000000001", nil))
	must(owner.ReleaseLease(ctx, nil))
	return codes
}

func digest(content []byte) string {
	return fmt.Sprintf("%x", sha256.Sum256(content))
}

func errorCode[Value any](_ Value, err error) string {
	var refusal *azcore.ResponseError
	if errors.As(err, &refusal) {
		return refusal.ErrorCode
	}
	return fmt.Sprint(err)
}

// must panics on an error, so that the test shows the line of the call.
func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
