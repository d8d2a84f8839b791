//! The attribute [`macro@service`]. Use it as `#[net_sdk::service]`, where its documentation has an example.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, FnArg, Ident, ItemTrait, Pat, PathArguments, ReturnType, TraitItem, TraitItemFn, Type,
};

/// Makes a typed client and server of calls from a trait.
#[proc_macro_attribute]
pub fn service(options: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let made = match syn::parse::<ItemTrait>(item) {
        Ok(_) if !options.is_empty() => {
            Err(Error::new(TokenStream::from(options).span(), "`service` takes no options"))
        }
        Ok(item) => expand(&item),
        Err(_) => Err(Error::new(
            proc_macro2::Span::call_site(),
            "`service` stands before a trait whose methods are the calls",
        )),
    };
    made.unwrap_or_else(Error::into_compile_error).into()
}

/// A method, as a call.
struct Method<'a> {
    item: &'a TraitItemFn,
    /// Those of the method that are not about the call.
    attrs: Vec<&'a Attribute>,
    /// `.repeatable()`, for the service and for the call, if it is.
    repeatable: TokenStream,
    /// `TRAIT/METHOD`.
    name: String,
    /// What travels.
    args: Vec<(&'a Ident, &'a Type)>,
    /// The arguments in order; `caller` is who calls.
    given: Vec<TokenStream>,
    /// What the handler gives, and whether it may refuse.
    answer: Type,
    refuses: bool,
}

/// The last part of a path, if the type is one.
fn last(of: &Type) -> Option<&syn::PathSegment> {
    if let Type::Path(path) = of { path.path.segments.last() } else { None }
}

fn method<'a>(service: &Ident, item: &'a TraitItemFn) -> syn::Result<Method<'a>> {
    let sig = &item.sig;
    if sig.asyncness.is_none() {
        return Err(Error::new(sig.fn_token.span, "a call takes time: write `async fn`"));
    }
    if !sig.generics.params.is_empty() {
        return Err(Error::new(
            sig.generics.span(),
            "what travels has one type: a call has no parameters of types",
        ));
    }
    if sig.ident == "serve" {
        return Err(Error::new(
            sig.ident.span(),
            "`serve` is the method that begins to serve: take another name",
        ));
    }
    let mut inputs = sig.inputs.iter();
    match inputs.next() {
        Some(FnArg::Receiver(me)) if matches!(me.kind, syn::ReceiverKind::Reference(_, _, None)) => {}
        other => {
            let at = other.map_or_else(|| sig.ident.span(), Spanned::span);
            return Err(Error::new(at, "calls run side by side: the first argument is `&self`"));
        }
    }
    let (mut args, mut given) = (Vec::new(), Vec::new());
    for input in inputs {
        let FnArg::Typed(input) = input else { continue };
        let Pat::Ident(name) = &*input.pat else {
            return Err(Error::new(input.pat.span(), "an argument has a name, which travels with it"));
        };
        if let Type::Reference(at) = &*input.ty {
            return Err(Error::new(
                at.span(),
                "what comes from another node is owned: `String` instead of `&str`",
            ));
        }
        if last(&input.ty).is_some_and(|last| last.ident == "Caller") {
            given.push(quote!(caller));
        } else {
            let name = &name.ident;
            args.push((name, &*input.ty));
            given.push(quote!(args.#name));
        }
    }
    let whole = match &sig.output {
        ReturnType::Default => syn::parse_quote!(()),
        ReturnType::Type(_, whole) => (**whole).clone(),
    };
    let result = last(&whole).filter(|last| last.ident == "Result").and_then(|last| match &last.arguments {
        PathArguments::AngleBracketed(of) => of.args.first(),
        _ => None,
    });
    let (answer, refuses) = match result {
        Some(syn::GenericArgument::Type(answer)) => (answer.clone(), true),
        _ => (whole, false),
    };
    let (marks, attrs): (Vec<_>, Vec<_>) =
        item.attrs.iter().partition(|attr| attr.path().is_ident("repeatable"));
    if let Some(mark) = marks.iter().find(|mark| mark.meta.require_path_only().is_err()) {
        return Err(Error::new(mark.span(), "`repeatable` takes no options"));
    }
    let repeatable = if marks.is_empty() { quote!() } else { quote!(.repeatable()) };
    let name = format!("{}/{}", service.unraw(), sig.ident.unraw());
    Ok(Method { item, attrs, repeatable, name, args, given, answer, refuses })
}

fn expand(item: &ItemTrait) -> syn::Result<TokenStream> {
    if !item.generics.params.is_empty() {
        return Err(Error::new(
            item.generics.span(),
            "a service has one name and one form: no parameters of types",
        ));
    }
    let methods = item.items.iter().map(|of| match of {
        TraitItem::Fn(of) => method(&item.ident, of),
        other => Err(Error::new(other.span(), "a service has methods only")),
    });
    let methods = methods.collect::<syn::Result<Vec<_>>>()?;
    let (declared, serving) = (methods.iter().map(declare), methods.iter().map(serve));
    let calls = methods.iter().map(call);
    let ItemTrait { attrs, vis, unsafety, ident, supertraits, colon_token, .. } = item;
    let client = format_ident!("{}Client", ident.unraw());
    let about =
        format!("Asks [`{ident}`] of another node. A method gives a call, which is made when it is awaited.");
    let how = format!("Answers calls of each method, as service `{}/METHOD`.", ident.unraw());
    Ok(quote! {
        #(#attrs)*
        #vis #unsafety trait #ident #colon_token #supertraits {
            #(#declared)*

            #[doc = #how]
            // An error may be one already that needs no `?`.
            #[allow(clippy::needless_question_mark)]
            fn serve(
                self,
                mesh: &::net_sdk::Mesh,
            ) -> impl ::core::future::Future<Output = ::net_sdk::Result<::net_sdk::call::ServedAll>> + Send
            where
                Self: Sized + Send + Sync + 'static,
            {
                async move {
                    let me = ::std::sync::Arc::new(self);
                    let mut all = ::net_sdk::call::ServedAll::default();
                    #(#serving)*
                    Ok(all)
                }
            }
        }

        #[doc = #about]
        #[derive(Clone, Debug)]
        #vis struct #client(::net_sdk::call::Callee);

        impl #client {
            /// Asks a peer; or whoever serves it, if this is a mesh.
            pub fn new(to: impl Into<::net_sdk::call::Callee>) -> Self {
                Self(to.into())
            }

            #(#calls)*
        }
    })
}

/// The method in the trait: an `async fn` whose future can move to another thread.
fn declare(method: &Method<'_>) -> TokenStream {
    let (attrs, TraitItemFn { sig, default, .. }) = (&method.attrs, method.item);
    let syn::Signature { ident, inputs, output, .. } = sig;
    let output = if let ReturnType::Type(_, output) = output { quote!(#output) } else { quote!(()) };
    let body = default.as_ref().map_or_else(|| quote!(;), |body| quote!({ async move #body }));
    quote! {
        #(#attrs)*
        fn #ident(#inputs) -> impl ::core::future::Future<Output = #output> + Send #body
    }
}

fn serve(method: &Method<'_>) -> TokenStream {
    let Method { item, repeatable, name, args, given, refuses, .. } = method;
    let ident = &item.sig.ident;
    let (names, types): (Vec<_>, Vec<_>) = args.iter().copied().unzip();
    let answer = if *refuses { quote!(answer?) } else { quote!(answer) };
    // Without arguments anything will do, also what somebody else's client sends.
    let (declared, kind) = if args.is_empty() {
        (quote!(), quote!(::net_sdk::call::serde::de::IgnoredAny))
    } else {
        let declared = quote! {
            #[derive(::net_sdk::call::serde::Deserialize)]
            #[serde(crate = "::net_sdk::call::serde")]
            struct Args { #(#names: #types),* }
        };
        (declared, quote!(Args))
    };
    quote! {
        {
            #declared
            let me = me.clone();
            let serve = mesh.serve(#name, move |caller: ::net_sdk::Caller, args: #kind| {
                let me = me.clone();
                async move {
                    let _ = (&caller, &args);
                    let answer = me.#ident(#(#given),*).await;
                    Ok(#answer)
                }
            });
            all.add(serve #repeatable.await?);
        }
    }
}

fn call(method: &Method<'_>) -> TokenStream {
    let Method { item, attrs, repeatable, name, args, answer, .. } = method;
    let ident = &item.sig.ident;
    let (names, types): (Vec<_>, Vec<_>) = args.iter().copied().unzip();
    quote! {
        #(#attrs)*
        pub fn #ident(&self, #(#names: #types),*) -> ::net_sdk::Call<#answer> {
            #[derive(::net_sdk::call::serde::Serialize)]
            #[serde(crate = "::net_sdk::call::serde")]
            struct Args { #(#names: #types),* }
            self.0.call(#name, &Args { #(#names),* }) #repeatable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_a_call_is_said_in_place() {
        let refused = [
            (
                quote!(
                    fn now(&self) -> u8;
                ),
                "write `async fn`",
            ),
            (
                quote!(
                    async fn many<T>(&self, of: T);
                ),
                "no parameters of types",
            ),
            (
                quote!(
                    async fn serve(&self);
                ),
                "take another name",
            ),
            (
                quote!(
                    async fn alone(x: u8);
                ),
                "the first argument is `&self`",
            ),
            (
                quote!(
                    async fn changes(&mut self);
                ),
                "the first argument is `&self`",
            ),
            (
                quote!(
                    async fn parts(&self, (x, y): (u8, u8));
                ),
                "an argument has a name",
            ),
            (
                quote!(
                    async fn lent(&self, name: &str);
                ),
                "`String` instead of `&str`",
            ),
            (
                quote!(
                    #[repeatable(twice)]
                    async fn ask(&self);
                ),
                "takes no options",
            ),
            (
                quote!(
                    type Other;
                ),
                "methods only",
            ),
        ];
        for (method, expected) in refused {
            let item = syn::parse2(quote!(trait Bad { #method })).expect("a trait");
            let error = expand(&item).expect_err(&method.to_string()).to_string();
            assert!(error.contains(expected), "{method}: {error}");
        }
        assert!(
            expand(&syn::parse_quote!(
                trait Of<T> {}
            ))
            .is_err()
        );
        assert!(
            expand(&syn::parse_quote!(
                trait Good {
                    async fn ask(&self, who: Caller, x: u8) -> u8;
                }
            ))
            .is_ok()
        );
    }
}
