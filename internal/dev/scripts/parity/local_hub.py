"""A Hugging Face Hub in memory, with the routes that hf upload and from_pretrained use."""

import base64
import contextlib
import hashlib
import http.server
import json
import re
import threading


class Handler(http.server.BaseHTTPRequestHandler):
    repositories = {}  # This maps OWNER/NAME to its commit and its files.

    def log_message(self, *_):
        pass

    def reply(self, body, status=200, headers=None):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in ({"Content-Length": len(body)} | (headers or {})).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        endpoint = "http://" + self.headers["Host"]
        if self.path == "/api/repos/create":
            request = json.loads(body)
            return self.reply({"url": f"{endpoint}/{request['organization']}/{request['name']}"})
        if self.path == "/api/validate-yaml":
            return self.reply({})
        if "/preupload/" in self.path:
            files = [{"path": file["path"], "uploadMode": "regular", "shouldIgnore": False}
                     for file in json.loads(body)["files"]]
            return self.reply({"files": files})
        commit = hashlib.sha1(body).hexdigest()
        if match := re.fullmatch(r"/api/models/(.*)/commit/main", self.path):
            files = [line["value"] for line in map(json.loads, body.splitlines()) if line["key"] == "file"]
            self.repositories[match[1]] = commit, {file["path"]: base64.b64decode(file["content"]) for file in files}
            return self.reply({"commitOid": commit, "commitUrl": f"{endpoint}/{match[1]}/commit/{commit}"})
        self.reply({}, 404)

    def do_GET(self):
        match = re.match(r"(?:/api/models)?/([^/]+/[^/?]+)(?:/(\w+)/[^/?]+/?([^?]*))?", self.path)
        name, route, path = match.groups() if match else (None, None, None)
        commit, files = self.repositories.get(name, ("0" * 40, {}))
        if route in (None, "revision"):
            self.reply({"id": name, "sha": commit, "siblings": [{"rfilename": file} for file in files]})
        elif route == "tree" and not path:
            self.reply([{"type": "file", "path": file, "size": len(files[file]), "oid": commit} for file in files])
        elif route == "resolve" and path in files:
            etag = hashlib.sha256(files[path]).hexdigest()
            self.reply(files[path], headers={"X-Repo-Commit": commit, "ETag": f'"{etag}"'})
        else:
            self.reply({}, 404, {"X-Error-Code": "EntryNotFound"})

    do_HEAD = do_GET


@contextlib.contextmanager
def serve():
    """Yields the environment variables that select the hub, and replace settings for another one."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield {"HF_ENDPOINT": f"http://127.0.0.1:{server.server_port}", "HF_TOKEN": "unused", "HF_HUB_OFFLINE": "0",
               "HF_HUB_DISABLE_UPDATE_CHECK": "1", "HF_HUB_ETAG_TIMEOUT": "60"}
        server.shutdown()
