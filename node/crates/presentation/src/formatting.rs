//! Makes the formatting functions of the released crate `convoy-proto` usable with protobuf
//! messages that have gained fields since that release.
//!
//! Each wrapper converts the message to its released type and calls the released function of the
//! same name, so new fields are not shown. To show one, replace the wrapper's line in `wrappers!`
//! with a function that adds the field to the result.

macro_rules! wrappers {
    ($($module:ident { $($name:ident($message:ident) -> $result:ty;)* })*) => {
        $(
            #[doc = concat!("`convoy_proto::", stringify!($module), "` for the current messages.")]
            pub mod $module {
                pub use convoy_schema::$module::*;

                $(
                    /// Calls the released function of this name.
                    #[must_use]
                    pub fn $name(message: &convoy_schema::admin::$message) -> $result {
                        convoy_schema::$module::$name(&convoy_schema::released::convert(message))
                    }
                )*
            }
        )*
    };
}

wrappers! {
    powermta {
        status(StatusReply) -> serde_json::Value;
        status_block(StatusReply) -> String;
    }
    status_text {
        refusal(StatusReply) -> String;
        sections(StatusReply) -> [String; 4];
    }
    tree {
        recipient(ListRow) -> serde_json::Value;
        run_state(StatusReply) -> &'static str;
        status(StatusReply) -> serde_json::Value;
    }
}
