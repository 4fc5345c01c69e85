//! The files that the browser loads. They are part of the program.

use hutong_node::http::Response;

macro_rules! embedded {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("web", $path))),)*] };
}

const FILES: &[(&str, &str)] = embedded![
    "/index.html",
    "/icon.svg",
    "/style.css",
    "/address.js",
    "/api.js",
    "/bytes.js",
    "/charts.js",
    "/dialog.js",
    "/dom.js",
    "/download.js",
    "/export.js",
    "/format.js",
    "/freshness.js",
    "/history.js",
    "/main.js",
    "/patience.js",
    "/search.js",
    "/search_query.js",
    "/stalls.js",
    "/table.js",
    "/views/access.js",
    "/views/changes.js",
    "/views/clients.js",
    "/views/encodings.js",
    "/views/groups.js",
    "/views/jobs.js",
    "/views/latency.js",
    "/views/listing.js",
    "/views/live.js",
    "/views/login.js",
    "/views/moves.js",
    "/views/nodes.js",
    "/views/overview.js",
    "/views/record.js",
    "/views/records.js",
    "/views/schema.js",
    "/views/schema_changes.js",
    "/views/search_form.js",
    "/views/subjects.js",
    "/views/topic.js",
    "/views/topics.js",
    "/views/transactions.js",
    "/views/trash.js",
    "/views/trouble.js",
];

/// The file at this path.
pub fn get(path: &str) -> Response {
    let path = if path == "/" { "/index.html" } else { path };
    let Some((_, text)) = FILES.iter().find(|(own, _)| *own == path) else {
        return Response::error(
            404,
            "the web UI is at /, and metrics at the address of --metrics\n",
        );
    };
    let content_type = match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Response::ok(content_type, (*text).to_owned())
}
