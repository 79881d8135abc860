// The built files are committed, so that building kvorum needs no npm; CI builds them again and compares. So
// names are fixed, and the same sources give the same bytes.
import { defineConfig } from "vitest/config";

export default defineConfig({
  build: {
    target: "es2022",
    // Every file is asked for by name by the server, which has no list of others.
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    modulePreload: false,
    license: { fileName: "licences.md" },
    rolldownOptions: {
      output: {
        entryFileNames: "dashboard.js",
        chunkFileNames: "[name].js",
        assetFileNames: "dashboard[extname]",
      },
    },
  },
  // `npm run dev` shows a cluster that `kvorum up` has started.
  server: { proxy: { "/api": "http://127.0.0.1:7201" } },
  test: { include: ["tests/**/*.test.ts", "tests/**/*.test.tsx"] },
});
